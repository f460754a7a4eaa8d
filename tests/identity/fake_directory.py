"""An LDAP server that misbehaves in ways that a real one cannot be configured to."""

import contextlib
import socket
import socketserver
import ssl
import threading

from launcher import HOST

BIND_REQUEST = 0x60
SEARCH_REQUEST = 0x63
EXTENDED_REQUEST = 0x77
BIND_RESPONSE = 0x61
SEARCH_ENTRY = 0x64
SEARCH_DONE = 0x65
SEARCH_REFERENCE = 0x73
EXTENDED_RESPONSE = 0x78


def element(tag, *parts):
    """Encodes an element. Its length has four bytes, as in Active Directory."""
    content = b"".join(parts)
    return bytes([tag, 0x84]) + len(content).to_bytes(4, "big") + content


def string(text):
    return element(0x04, text.encode())


def message(request_id, operation):
    return element(0x30, element(0x02, bytes([request_id])), operation)


def result(request_id, tag, code=0):
    return message(request_id, element(tag, element(0x0A, bytes([code])), string(""), string("")))


def entry(request_id, dn, attributes):
    """`attributes` has a list of values for each name."""
    encoded = [element(0x30, string(name), element(0x31, *map(string, values))) for name, values in attributes.items()]
    return message(request_id, element(SEARCH_ENTRY, string(dn), element(0x30, *encoded)))


class FakeDirectory(socketserver.ThreadingTCPServer):
    """Accepts every bind. It has the certificate of `real`, and serves `ldap://` URLs.

    on_start_tls: returns the reply to StartTLS for a request id. None means success and a handshake.
    on_search:    returns the chunks of the reply to a search for a request id
    plaintext:    all bytes that were received without TLS
    """

    def __init__(self, real):
        super().__init__((HOST, 0), Session)
        self.url = f"ldap://{HOST}:{self.server_address[1]}"
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(real.certificate_file, real.key_file)
        self.on_start_tls = None
        self.on_search = lambda request_id: [result(request_id, SEARCH_DONE)]
        self.plaintext = b""

    def __enter__(self):
        threading.Thread(target=self.serve_forever).start()
        return self

    def __exit__(self, *_):
        """Returns when the node has closed all connections, so that `plaintext` is complete."""
        self.shutdown()
        self.server_close()


class Session(socketserver.BaseRequestHandler):
    def handle(self):
        # The node disconnects as soon as it finds a reply invalid.
        with contextlib.suppress(OSError, EOFError):
            try:
                self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while True:
                    self.respond(*self.read_request())
            finally:
                self.request.close()

    def respond(self, request_id, tag):
        if tag == EXTENDED_REQUEST and self.server.on_start_tls:
            self.request.sendall(self.server.on_start_tls(request_id))
        elif tag == EXTENDED_REQUEST:
            self.request.sendall(result(request_id, EXTENDED_RESPONSE))
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        elif tag == BIND_REQUEST:
            self.request.sendall(result(request_id, BIND_RESPONSE))
        elif tag == SEARCH_REQUEST:
            for chunk in self.server.on_search(request_id):
                self.request.sendall(chunk)

    def read_request(self):
        """Returns the id of the next request, which is below 128, and the tag of its operation."""
        tag, length = self.read(2)
        if length >= 0x80:
            length = int.from_bytes(self.read(length - 0x80), "big")
        content = self.read(length)
        if tag != 0x30:
            raise EOFError
        return content[2], content[3]

    def read(self, count):
        data = b""
        while len(data) < count:
            chunk = self.request.recv(count - len(data))
            if not chunk:
                raise EOFError
            if not isinstance(self.request, ssl.SSLSocket):
                self.server.plaintext += chunk
            data += chunk
        return data
