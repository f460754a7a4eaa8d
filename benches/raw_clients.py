"""Two clients with equal overhead, for comparing gRPC with the PostgreSQL protocol.

For a request of less than a millisecond, the difference between two client libraries could hide that
between the servers. Each of these clients encodes its request before the clock starts, sends it
with one system call, and reads only the headers of frames until the response ends. The response is
decoded after the clock has stopped. Neither supports TLS or passwords.
"""

import socket
import struct
import time

from harness import Failure

# Seconds. It only ends a run that would otherwise hang.
TIMEOUT = 600


class Connection:
    """A TCP connection on this machine. As a context manager, it is closed at the end."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb", buffering=1 << 16)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.reader.close()
        self.socket.close()

    def read(self, length):
        data = self.reader.read(length)
        if len(data) < length:
            raise ConnectionError("the server closed the connection")
        return data


# --- The PostgreSQL protocol ---


class SqlClient(Connection):
    """A session with PostgreSQL or annals-sql. It uses simple queries, so each statement is planned again."""

    PROTOCOL_3 = 3 << 16

    def __init__(self, port, database="postgres"):
        super().__init__(port)
        parameters = f"user\0bench\0database\0{database}\0TimeZone\0UTC\0\0".encode()
        self.socket.sendall(struct.pack(">II", len(parameters) + 8, self.PROTOCOL_3) + parameters)
        self._rows(self._receive())

    def query(self, statement):
        """Returns the seconds that a statement took, and its rows as tuples of strings."""
        text = statement.encode() + b"\0"
        request = b"Q" + struct.pack(">I", len(text) + 4) + text
        started = time.perf_counter()
        self.socket.sendall(request)
        messages = self._receive()
        seconds = time.perf_counter() - started
        return seconds, self._rows(messages)

    def _receive(self):
        messages = []
        while True:
            kind, length = struct.unpack(">cI", self.read(5))
            messages.append((kind, self.read(length - 4)))
            if kind in b"ZE":
                return messages

    @staticmethod
    def _rows(messages):
        rows = []
        for kind, body in messages:
            if kind == b"E":
                raise Failure("the statement failed: " + body.decode().replace("\0", " "))
            if kind != b"D":
                continue
            row = []
            offset = 2
            while offset < len(body):
                (length,) = struct.unpack_from(">i", body, offset)
                offset += 4
                row.append(None if length < 0 else body[offset : offset + length].decode())
                offset += max(length, 0)
            rows.append(tuple(row))
        return rows


# --- Protobuf ---


def varint(number):
    encoded = b""
    while number >= 0x80:
        encoded += bytes([number & 0x7F | 0x80])
        number >>= 7
    return encoded + bytes([number])


def field(number, value):
    """Encodes a field whose value is an integer that is not negative, a string, or an encoded message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def fields(message):
    """Decodes a message of integers and byte strings. Returns the list of values of each field number."""
    offset = 0

    def next_varint():
        nonlocal offset
        number = 0
        for shift in range(0, 70, 7):
            byte = message[offset]
            offset += 1
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise Failure("a varint is too long")

    decoded = {}
    while offset < len(message):
        number, wire_type = divmod(next_varint(), 8)
        assert wire_type in (0, 2), f"wire type {wire_type} is not supported"
        value = next_varint()
        if wire_type == 2:
            offset += value
            value = message[offset - value : offset]
        decoded.setdefault(number, []).append(value)
    return decoded


# --- gRPC ---

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM = ACK = 0x1
END_HEADERS = 0x4
INITIAL_WINDOW_SIZE = 0x4
# The most that a connection can receive, because this client sends no further window updates.
WINDOW_BYTES = 1 << 30


def frame(kind, flags, stream, payload):
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


class GrpcClient(Connection):
    """Makes one call at a time. It does not decode response headers, so the caller must check the messages."""

    def __init__(self, port):
        super().__init__(port)
        self.authority = f"127.0.0.1:{port}"
        self.next_stream = 1
        preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
        settings = frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
        window = frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", WINDOW_BYTES))
        self.socket.sendall(preface + settings + window)

    def call(self, path, message, metadata):
        """Returns the seconds until the end of the response, and its messages."""
        stream = self.next_stream
        self.next_stream += 2
        headers = {":method": "POST", ":scheme": "http", ":path": path, ":authority": self.authority}
        headers |= {"content-type": "application/grpc", "te": "trailers"} | metadata
        # HPACK literals without indexing, each shorter than 127 bytes.
        block = b"".join(b"\0%c%s%c%s" % (len(k), k.encode(), len(v), v.encode()) for k, v in headers.items())
        body = struct.pack(">BI", 0, len(message)) + message
        request = frame(HEADERS, END_HEADERS, stream, block) + frame(DATA, END_STREAM, stream, body)

        started = time.perf_counter()
        self.socket.sendall(request)
        chunks = self._receive(stream)
        seconds = time.perf_counter() - started

        data = b"".join(chunks)
        messages = []
        while data:
            end = 5 + int.from_bytes(data[1:5], "big")
            messages.append(data[5:end])
            data = data[end:]
        return seconds, messages

    def _receive(self, wanted_stream):
        chunks = []
        while True:
            length_and_kind, flags, stream = struct.unpack(">IBI", self.read(9))
            kind = length_and_kind & 0xFF
            payload = self.read(length_and_kind >> 8)
            if kind == DATA:
                chunks.append(payload)
            elif kind == HEADERS and flags & END_STREAM:
                return chunks
            elif kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            elif kind == GOAWAY or (kind == RST_STREAM and stream == wanted_stream):
                raise Failure(f"the node ended the call with frame type {kind}: {payload!r}")
