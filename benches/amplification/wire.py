"""Clients that send exactly the given bytes, and read only when they are told to."""

import base64
import http.client
import socket
import ssl
import threading
import urllib.parse
import uuid

import grpc

STREAMS = "/event_store.client.streams.Streams/"
STREAMS_V2 = "/kurrentdb.protocol.v2.streams.StreamsService/"
PASSWORD = "a-long-password"
PATIENCE_SECONDS = 120


def varint(number):
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(encoded + bytes([number]))


def field(number, *parts):
    """Encodes a protobuf field: an integer, or the concatenation of strings and bytes."""
    if len(parts) == 1 and isinstance(parts[0], int):
        return varint(number << 3) + varint(parts[0])
    content = b"".join(part.encode() if isinstance(part, str) else part for part in parts)
    return varint(number << 3 | 2) + varint(len(content)) + content


def new_id():
    return field(2, str(uuid.uuid4()))


def append_options(stream):
    return field(1, field(3, stream)) + field(4)


def proposed(data):
    event_type = field(2, field(1, "type"), field(2, "T"))
    content_type = field(2, field(1, "content-type"), field(2, "application/json"))
    return field(1, new_id()) + event_type + content_type + field(4, data)


def append_messages(stream, events):
    yield field(1, append_options(stream))
    for data in events:
        yield field(2, proposed(data))


def batch_piece(stream, events, is_final):
    messages = b"".join(field(3, proposed(data)) for data in events)
    return field(1, new_id()) + field(2, append_options(stream)) + messages + field(4, int(is_final))


def record(stream, data):
    return field(3, field(1, 1), field(2, "T")) + field(4, data) + field(5, stream)


def read_request(stream, subscribe=False, regex=None):
    """A read of a stream from its start, or of $all if there is a filter."""
    source = field(2, field(2)) if regex else field(1, field(1, field(3, stream)), field(3))
    amount = field(6) if subscribe else field(5, 1 << 40)
    selection = field(7, field(1, field(1, regex)), field(4), field(5, 1)) if regex else field(8)
    return field(1, source, field(4, 1), amount, selection, field(9, field(1)))


class Account:
    """The connections of one account to a node. It counts the bytes that it sends."""

    def __init__(self, port, ca_file, login):
        self.port = port
        self.ca_file = ca_file
        self.login = login
        self.authorization = "Basic " + base64.b64encode(f"{login}:{PASSWORD}".encode()).decode()
        self.sent_bytes = 0
        self.lock = threading.Lock()
        self.connections = []

    def count(self, size):
        with self.lock:
            self.sent_bytes += size

    def close(self):
        for connection in self.connections:
            connection.close()

    def channel(self, fixed_window=False):
        """Opens a gRPC connection. With a fixed window, the library does not read ahead."""
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.max_receive_message_length", -1)]
        if fixed_window:
            options.append(("grpc.http2.bdp_probe", 0))
        with open(self.ca_file, "rb") as ca:
            credentials = grpc.ssl_channel_credentials(ca.read())
        channel = grpc.secure_channel(f"127.0.0.1:{self.port}", credentials, options)
        self.connections.append(channel)
        return channel

    def call(self, channel, method, messages):
        """Starts a gRPC call. Its responses are received only as the result is iterated."""

        def counted():
            self.count(len(method) + len(self.authorization))
            for message in messages:
                self.count(len(message))
                yield message

        metadata = [("authorization", self.authorization)]
        return channel.stream_stream(method)(counted(), metadata=metadata, timeout=PATIENCE_SECONDS)

    def request(self, path, body=None, headers=None):
        """Sends an HTTP/1.1 request on a new connection, and returns the response with its body unread."""
        context = ssl.create_default_context(cafile=self.ca_file)
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=context, timeout=PATIENCE_SECONDS)
        connection.connect()
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * 1024)
        self.connections.append(connection)
        headers = {"authorization": self.authorization, "content-type": "application/json", **(headers or {})}
        self.count(len(path) + len(self.authorization) + len(body or b""))
        connection.request("POST" if body else "GET", path, body, headers)
        response = connection.getresponse()
        self.connections.append(response)
        return response

    def sign_in(self):
        """Returns the headers of a browser that has signed in to the console."""
        form = urllib.parse.urlencode({"token": "t", "login": self.login, "password": PASSWORD})
        response = self.request("/sign-in", form.encode(), {"cookie": "annals-token=t"})
        return {"cookie": response.getheader("set-cookie").split(";")[0], "accept": "text/html"}
