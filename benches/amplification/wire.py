"""Clients that send exactly the given bytes, and read only when they are told to.

`Account.start` returns a call. Its method `outcome` reads the response, and returns the outcome and whether the response
contains a text. With `to_the_end` false, it stops reading as soon as it has seen that text.
"""

import base64
import contextlib
import http.client
import re
import socket
import ssl
import struct
import threading
from pathlib import Path

import grpc
import protos
from table import CLOSED, OK, OPEN, PASSWORD, SILENCE, Page, Rpc, Sql, SqlHttp, sql_login, sql_message

HOST = "127.0.0.1"
PATIENCE_SECONDS = 120
# A connection has at most 256 calls.
CALLS_PER_CHANNEL = 200
CHANNELS_MIN = 4


class Account:
    """The connections of one account, or of a caller without credentials. It counts the bytes that it sends."""

    def __init__(self, ports, ca_file, login):
        self.ports = ports
        self.ca_file = ca_file
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.login = login
        self.headers = {}
        if login:
            self.headers["authorization"] = "Basic " + base64.b64encode(f"{login}:{PASSWORD}".encode()).decode()
        # The console accepts any token against forged forms, if the cookie and the form agree.
        self.cookies = "annals-token=t"
        self.sent_bytes = 0
        self.lock = threading.Lock()
        self.channels = {}
        self.sockets = []
        self.closed = threading.Event()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.closed.set()
        for channel in self.channels.values():
            channel.close()
        for connection in self.sockets:
            # Unlike closing, this wakes a thread that is reading.
            with contextlib.suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_RDWR)
            connection.close()

    def count(self, size):
        with self.lock:
            self.sent_bytes += size

    def sign_in(self):
        call = self.start(Page("POST /sign-in", f"login={self.login}&password={PASSWORD}"))
        self.cookies += "; " + call.connection.getresponse().getheader("set-cookie").split(";")[0]

    def channel(self, number, count, unread):
        """Returns the gRPC connection for one of `count` calls. For unread responses, it does not read ahead."""
        key = number % max(CHANNELS_MIN, count // CALLS_PER_CHANNEL + 1), unread
        with self.lock:
            if key not in self.channels:
                options = [("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)]
                if unread:
                    options.append(("grpc.http2.bdp_probe", 0))
                credentials = grpc.ssl_channel_credentials(Path(self.ca_file).read_bytes())
                self.channels[key] = grpc.secure_channel(f"{HOST}:{self.ports['node']}", credentials, options)
            return self.channels[key]

    def connect(self, port):
        connection = socket.create_connection((HOST, self.ports[port]), PATIENCE_SECONDS)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if port == "node":
            connection = self.tls.wrap_socket(connection, server_hostname=HOST)
        self.sockets.append(connection)
        return connection

    def start(self, request, encoded=None, number=0, count=1, unread=False):
        encoded = request.encode(number) if encoded is None else encoded
        if isinstance(request, Rpc):
            return RpcCall(self, request, encoded, self.channel(number, count, unread))
        if isinstance(request, Sql):
            return SqlCall(self, request, encoded, unread)
        return HttpCall(self, request, *encoded)


class Seen:
    """Looks for a text in a response that arrives in pieces, and keeps its beginning for messages."""

    def __init__(self, text):
        self.text = text.encode()
        self.found = not text
        self.beginning = b""
        self.end = b""

    def add(self, piece):
        self.found = self.found or self.text in piece or self.text in self.end + piece[: len(self.text)]
        self.end = piece[-len(self.text) :]
        self.beginning += piece[: 300 - len(self.beginning)]
        # On a page of the console, the error comes after the frame.
        if (start := piece.find(b'role="alert"', 0, 64 * 1024)) >= 0:
            self.beginning = piece[start : start + 300]


class RpcCall:
    def __init__(self, account, request, messages, channel):
        path = f"/{protos.full_name(request.name)}"
        headers = account.headers | request.headers

        def counted():
            account.count(len(path) + sum(map(len, headers.values())))
            for message in messages:
                if message is SILENCE:
                    account.closed.wait()
                    return
                account.count(len(message))
                yield message

        self.is_batch = request.name == "Streams/BatchAppend"
        self.call = channel.stream_stream(path)(counted(), metadata=list(headers.items()), timeout=PATIENCE_SECONDS)

    def state(self, seen):
        """Returns the outcome without waiting for one."""
        return OPEN if self.call.is_active() else self.outcome(seen, True)

    def outcome(self, seen, to_the_end):
        try:
            for message in self.call:
                seen.add(message)
                # BatchAppend reports an error in field 2 of a response, after the correlation id.
                if self.is_batch and (error := re.match(rb"\x12[\x80-\xff]*.\x08(.)", message[2 + message[1] :], re.S)):
                    return next(code.name for code in grpc.StatusCode if code.value[0] == error[1][0])
                if seen.found and not to_the_end:
                    break
        except grpc.RpcError as error:
            seen.add(f"{error.details()} {error.trailing_metadata()}".encode())
            return error.code().name
        return OK


class HttpCall:
    def __init__(self, account, request, method, target, body):
        self.account = account
        self.request = request
        self.target = target
        self.form = None
        headers = account.headers | {"content-type": "application/json"}
        if isinstance(request, Page):
            headers = {"cookie": account.cookies, "accept": "text/html"}
            if method == "POST":
                self.form = body
                body = b"token=t&" + body
        headers |= request.headers

        port = "sql-http" if isinstance(request, SqlHttp) else "node"
        self.connection = http.client.HTTPConnection(HOST, account.ports[port])
        self.connection.sock = account.connect(port)
        account.count(len(target) + sum(map(len, headers.values())) + len(body))
        # The server may reject a request while its body is being sent.
        with contextlib.suppress(OSError):
            self.connection.request(method, target, body or None, headers)

    def outcome(self, seen, to_the_end):
        try:
            response = self.connection.getresponse()
            if self.form is not None:
                page = response.read()
                if response.status == 200 and b"confirm=true" not in self.form and b'name="previewed"' in page:
                    return self.confirm(page).outcome(seen, to_the_end)
                seen.add(page)
            while (to_the_end or not seen.found) and (piece := response.read1(1 << 20)):
                seen.add(piece)
        except OSError, http.client.HTTPException:
            return CLOSED
        finally:
            if to_the_end:
                self.connection.close()
        return OK if response.status < 400 else str(response.status)

    def confirm(self, preview):
        fields = [b"%s=%s" % pair for pair in re.findall(rb'name="(previewed|seen)" value="([^"]*)"', preview)]
        fields += [b"typed=" + name for name in re.findall(rb"Type <code>([^<]*)</code>", preview)]
        body = b"&".join([b"confirm=true", *fields, self.form])
        return HttpCall(self.account, self.request, "POST", self.target, body)


class SqlCall:
    def __init__(self, account, request, messages, unread):
        self.connection = account.connect("sql")
        self.file = self.connection.makefile("rb")
        self.rejection = None
        self.has_login = not request.kind.startswith("startup")
        self.is_negotiation = request.kind in ("startup Tls", "startup Gss")
        if self.has_login:
            self.connection.sendall(sql_login(account.login, PASSWORD))
            login = self.read(Seen(""), to_the_end=False, pause=b"Z")
            if login != OK:
                self.rejection = login
                return
            if not unread:
                messages += sql_message("X")

        def send():
            with contextlib.suppress(OSError):
                self.connection.sendall(messages)

        # The server stops reading while its responses are not read.
        account.count(len(messages))
        threading.Thread(target=send, daemon=True).start()

    def outcome(self, seen, to_the_end):
        if self.is_negotiation:
            seen.add(self.file.read(1))
        return self.rejection or self.read(seen, to_the_end, pause=b"DdZ")

    def read(self, seen, to_the_end, pause):
        """Returns the SQLSTATE of the first error. It may stop at a message whose tag is in `pause`."""
        outcome = None
        # A session that has sent nothing at all must not count as a success.
        ending = CLOSED
        with contextlib.suppress(OSError):
            while len(header := self.file.read(5)) == 5:
                body = self.file.read(struct.unpack("!i", header[1:])[0] - 4)
                seen.add(header[:1] + body)
                if header[:1] == b"E" and not outcome:
                    seen.beginning = body[:300]
                    outcome = re.search(rb"\0C(\w{5})\0", b"\0" + body)[1].decode()
                ending = OK if header[0] in pause else CLOSED
                if (seen.found or outcome) and not to_the_end and header[0] in pause:
                    break
        return outcome or ending
