"""One call of a consumer, for the blocking and for the asynchronous client.

A reader passes the messages of the call through a queue, so that the consumer can notice a stop while it waits.
"""

import asyncio
import inspect
import queue
import threading
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

import grpc
from kurrentdbclient.protos.v1.persistent_pb2 import ReadReq, ReadResp

from ._calls import Nodes
from ._groups import LINGER, READ_METHOD, Received, Reconnects
from .handlers import Handler

# The seconds between two checks for a stop.
_STOP_INTERVAL = 0.1

# A message, or the end of the call.
_Incoming = ReadResp | grpc.RpcError | None


def serve(
    channel: grpc.Channel, nodes: Nodes, handler: Handler[Any], reconnects: Reconnects, stop: threading.Event
) -> grpc.RpcError | None:
    """Handles events until the call ends or `stop` is set. Returns the error of the call."""
    requests: queue.SimpleQueue[ReadReq | None] = queue.SimpleQueue()
    incoming: queue.SimpleQueue[_Incoming] = queue.SimpleQueue()
    requests.put(reconnects.first_request)
    method = channel.stream_stream(READ_METHOD, ReadReq.SerializeToString, ReadResp.FromString)
    call = method(iter(requests.get, None), metadata=nodes.headers, credentials=nodes.call_credentials)

    is_busy = threading.Event()

    def read() -> None:
        try:
            for message in call:
                if is_busy.is_set():
                    call.cancel()
                    break
                incoming.put(message)
            incoming.put(None)
        except grpc.RpcError as error:
            incoming.put(error)

    threading.Thread(target=read, daemon=True).start()
    linger_until = 0.0
    try:
        while not stop.is_set():
            try:
                message = incoming.get(timeout=_STOP_INTERVAL)
            except queue.Empty:
                continue
            if not isinstance(message, ReadResp):
                return message
            if not message.HasField("event"):
                reconnects.confirm()
                continue

            received = Received(handler, message.event)
            result = None
            is_busy.set()
            if received.is_wanted():
                with received.handling():
                    result = received.call_handler()
            if inspect.isawaitable(result):
                if inspect.iscoroutine(result):
                    result.close()
                raise TypeError(f"the handler {handler.name} is async, so it needs AsyncAnnals")
            is_busy.clear()
            requests.put(received.response)
            linger_until = time.monotonic() + LINGER

        with suppress(queue.Empty):
            incoming.get(timeout=max(linger_until - time.monotonic(), 0))
        return None
    finally:
        call.cancel()
        requests.put(None)


async def serve_async(
    channel: grpc.aio.Channel, nodes: Nodes, handler: Handler[Any], reconnects: Reconnects, stop: asyncio.Event
) -> grpc.RpcError | None:
    """As `serve`."""
    requests: asyncio.Queue[ReadReq | None] = asyncio.Queue()
    incoming: asyncio.Queue[_Incoming] = asyncio.Queue()

    async def write() -> AsyncIterator[ReadReq]:
        yield reconnects.first_request
        while (request := await requests.get()) is not None:
            yield request

    method = channel.stream_stream(READ_METHOD, ReadReq.SerializeToString, ReadResp.FromString)
    call = method(write(), metadata=nodes.headers, credentials=nodes.call_credentials)

    is_busy = False

    async def read() -> None:
        try:
            async for message in call:
                if is_busy:
                    call.cancel()
                    break
                incoming.put_nowait(message)
        except grpc.RpcError as error:
            incoming.put_nowait(error)
        finally:
            incoming.put_nowait(None)

    async def wake_at_stop() -> None:
        await stop.wait()
        await asyncio.sleep(LINGER)
        incoming.put_nowait(None)

    tasks = [asyncio.create_task(read()), asyncio.create_task(wake_at_stop())]
    try:
        while True:
            message = await incoming.get()
            if not isinstance(message, ReadResp):
                return message
            if stop.is_set():
                return None
            if not message.HasField("event"):
                reconnects.confirm()
                continue

            received = Received(handler, message.event)
            is_busy = True
            if received.is_wanted():
                with received.handling():
                    result = received.call_handler()
                    if inspect.isawaitable(result):
                        await result
            is_busy = False
            requests.put_nowait(received.response)
            if stop.is_set():
                await asyncio.sleep(LINGER)
    finally:
        call.cancel()
        requests.put_nowait(None)
        for task in tasks:
            task.cancel()
