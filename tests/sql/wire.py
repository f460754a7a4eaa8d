"""A client that sends the protocol's messages as they are given, valid or not."""

import socket
import struct

from support import HOST, TIMEOUT

TEXT, BINARY = 0, 1


def string(text):
    return (text if isinstance(text, bytes) else text.encode()) + b"\0"


def message(tag, body=b""):
    return tag.encode() + struct.pack("!i", len(body) + 4) + body


def counted(code, values):
    return struct.pack(f"!H{len(values)}{code}", len(values), *values)


def startup(version=3 << 16, **parameters):
    body = struct.pack("!i", version) + b"".join(string(name) + string(value) for name, value in parameters.items())
    return message("", body + b"\0")


def query(text):
    return message("Q", string(text))


def parse(text, name="", types=()):
    return message("P", string(name) + string(text) + counted("I", types))


def bind(*values, portal="", statement="", formats=(), results=()):
    encoded = [struct.pack("!i", -1) if value is None else struct.pack("!i", len(value)) + value for value in values]
    parameters = counted("H", formats) + struct.pack("!H", len(values)) + b"".join(encoded)
    return message("B", string(portal) + string(statement) + parameters + counted("H", results))


def describe(kind, name=""):
    return message("D", kind.encode() + string(name))


def execute(portal="", rows=0):
    return message("E", string(portal) + struct.pack("!i", rows))


def close(kind, name=""):
    return message("C", kind.encode() + string(name))


SYNC = message("S")


class Connection:
    """A connection without TLS, to a port or a Unix socket."""

    def __init__(self, address, host=HOST, source=None):
        if isinstance(address, int):
            self.socket = socket.create_connection((host, address), TIMEOUT, source and (source, 0))
        else:
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.connect(address)
        self.file = self.socket.makefile("rb")
        self.send = self.socket.sendall
        self.pid = self.secret = self.last_error = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def log_in(self, user="admin", password=None, **parameters):
        """Returns None, or the SQLSTATE of the rejection."""
        self.send(startup(user=user, **parameters))
        while True:
            tag, body = self.receive()
            if (tag, body) == ("R", struct.pack("!i", 3)):
                assert password is not None, "the server asked for a password"
                self.send(message("p", string(password)))
            elif tag == "K":
                self.pid, self.secret = struct.unpack("!II", body)
            elif tag in "EZ":
                return body if tag == "E" else None

    def receive(self):
        """Returns the tag and the essential content of a message, or None at the end."""
        header = self.file.read(5)
        if len(header) < 5:
            return None
        tag = chr(header[0])
        body = self.file.read(struct.unpack("!i", header[1:])[0] - 4)
        if tag == "E":
            self.last_error = body
        if tag in "EN":
            return tag, next(field[1:].decode() for field in body.split(b"\0") if field.startswith(b"C"))
        if tag == "T":
            return tag, columns_of(body)
        return tag, body

    def until_ready(self):
        """Returns the messages up to ReadyForQuery, or up to the end of the connection."""
        messages = []
        while received := self.receive():
            messages.append(received)
            if received[0] == "Z":
                break
        return messages


def columns_of(description):
    """Returns the name, type, length and format of each column."""
    columns = []
    rest = description[2:]
    while rest:
        name, rest = rest.split(b"\0", 1)
        _, _, oid, length, _, code = struct.unpack("!IHIhiH", rest[:18])
        columns.append((name.decode(), oid, length, code))
        rest = rest[18:]
    return columns


def cancel(port, pid, secret):
    """Sends a cancel request, and waits until the server has handled it."""
    with Connection(port) as connection:
        connection.send(struct.pack("!iiII", 16, 80877102, pid, secret))
        assert connection.receive() is None
