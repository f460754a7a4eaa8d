"""A caller that uses every entry point of a cluster, and keeps each byte that it receives (see test_canary.py)."""

import base64
import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
import urllib.parse

import grpc
from kurrentdbclient import KurrentDBClient
from kurrentdbclient.exceptions import KurrentDBClientError

# Only a failure uses it up.
TIMEOUT_S = 60


class RecordingChannel:
    """Gives a caller every message before it is parsed, and every call with a streamed response."""

    def __init__(self, channel, caller):
        self.channel = channel
        self.caller = caller

    def __getattr__(self, name):
        attribute = getattr(self.channel, name)
        if name not in ("unary_unary", "stream_unary", "unary_stream", "stream_stream"):
            return attribute

        def make_method(path, response_deserializer=bytes, **options):
            def deserialize(message):
                self.caller.received.append(message)
                return response_deserializer(message)

            method = attribute(path, response_deserializer=deserialize, **options)
            return method if name.endswith("unary") else lambda *args, **kwargs: self.watch(method(*args, **kwargs))

        return make_method

    def watch(self, call):
        self.caller.streamed_calls.append(call)
        return call


class RecordingClient(KurrentDBClient):
    def __init__(self, url, caller):
        self.caller = caller
        super().__init__(url)

    def _construct_grpc_channel(self, *args, **kwargs):
        return RecordingChannel(super()._construct_grpc_channel(*args, **kwargs), self.caller)


class Eavesdropper:
    """One login on gRPC, the HTTP API, the console and the command line. Errors are recorded, not raised."""

    def __init__(self, admin_url: str, login: str, password: str):
        scheme, rest = admin_url.split("://")
        addresses, options = rest.split("@")[-1].split("?")
        self.login = login
        self.password = password
        self.url = f"{scheme}://{login}:{password}@{addresses}?{options}"
        self.hosts = addresses.split(",")
        self.ca_file = urllib.parse.parse_qs(options)["tlsCaFile"][0]
        self.tls = ssl.create_default_context(cafile=self.ca_file)
        self.received: list[bytes] = []
        self.cookies: dict[str, str] = {}
        self.streamed_calls: list[grpc.Call] = []
        self.client = RecordingClient(self.url, self)

    def hear(self, probe) -> list[bytes]:
        """Runs `probe(self)`, and returns what was received meanwhile."""
        first = len(self.received)
        self.streamed_calls.clear()
        try:
            probe(self)
        except (KurrentDBClientError, grpc.RpcError) as error:
            # The client raises some errors from themselves, so the chain can be a cycle.
            cause, seen = error, set()
            while cause is not None and id(cause) not in seen:
                seen.add(id(cause))
                self.received.append(str(cause).encode())
                if isinstance(cause, grpc.Call):
                    for _, value in cause.trailing_metadata() or ():
                        self.received.append(value if isinstance(value, bytes) else value.encode())
                cause = cause.__cause__ or cause.__context__
        for call in self.streamed_calls:
            call.cancel()
            self.received.append(repr((call.initial_metadata(), call.trailing_metadata())).encode())
        return self.received[first:]

    def rpc(self, method: str, fields: dict) -> None:
        """Calls a method of `annals.v1`, for which the official client has no messages."""
        call = self.client._connection._grpc_channel.unary_stream(f"/annals.v1.{method}")
        for _ in call(encode(fields), timeout=TIMEOUT_S, credentials=self.client._call_credentials):
            pass

    def cli(self, *arguments, stdin: str = "") -> subprocess.CompletedProcess:
        command = [os.environ["ANNALS_BINARY"], *map(str, arguments), "--server", self.url]
        ran = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=TIMEOUT_S)
        assert "unexpected argument" not in ran.stderr and "unrecognized subcommand" not in ran.stderr, ran.stderr
        self.received += [ran.stdout.encode(), ran.stderr.encode()]
        return ran

    def api(self, path: str, body=None, headers: dict | None = None, host: str | None = None) -> int:
        """Sends a GET, or with a body a POST, and returns the status."""
        credentials = base64.b64encode(f"{self.login}:{self.password}".encode()).decode()
        headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json", **(headers or {})}
        return self.request(path, None if body is None else json.dumps(body), headers, host)

    def page(self, path: str, form: dict | None = None) -> int:
        """Opens a page of the console as a browser does, and returns the status."""
        headers = {"Accept": "text/html", "Content-Type": "application/x-www-form-urlencoded"}
        headers["Cookie"] = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        return self.request(path, form and urllib.parse.urlencode(form), headers)

    def sign_in(self) -> None:
        self.page("/")
        token = re.search(rb'name="token" value="([^"]+)"', self.received[-1])[1].decode()
        assert self.page("/sign-in", {"token": token, "login": self.login, "password": self.password}) == 200

    def request(self, path: str, body: str | None = None, headers: dict | None = None, host: str | None = None) -> int:
        """Follows redirects, and reads a subscription until it has caught up."""
        connection = http.client.HTTPSConnection(host or self.hosts[-1], context=self.tls, timeout=TIMEOUT_S)
        with contextlib.closing(connection):
            connection.request("GET" if body is None else "POST", path, body, headers or {})
            response = connection.getresponse()
            content = b""
            for line in response:
                content += line
                if line.startswith(b"event: caught-up"):
                    break
        self.received += [str(response.headers).encode(), content]

        for cookie in response.headers.get_all("Set-Cookie", []):
            name, value = cookie.split(";")[0].split("=", 1)
            self.cookies[name] = value
        if 300 <= response.status < 400:
            location = response.headers["Location"]
            return self.api(location) if location.startswith("/api/") else self.page(location)
        return response.status


def encode(fields: dict) -> bytes:
    """Encodes a protobuf message from field numbers and values: integers, strings and nested dictionaries."""
    message = b""
    for number, value in fields.items():
        if isinstance(value, int):
            message += varint(number << 3) + varint(value)
        else:
            content = encode(value) if isinstance(value, dict) else value.encode()
            message += varint(number << 3 | 2) + varint(len(content)) + content
    return message


def varint(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + varint(value >> 7)


def contains_marker(received: list[bytes], marker: str) -> bool:
    """Looks for a marker as it is, in hexadecimal, and in base64 at each alignment."""
    plain = marker.encode()
    spellings = [plain, plain.hex().encode()] + [base64.b64encode(plain[skip:])[:-4] for skip in range(3)]
    return any(spelling in chunk for chunk in received for spelling in spellings)


def contains_count(received: list[bytes], count: int) -> bool:
    """Looks for a count from 1,001 to 9,999, or the last revision that it implies, as text and as a varint.

    A metric under a pseudonym does not count. Alerts need its value, and it does not say which stream it is about.
    """
    received = [re.sub(rb'(?m)^annals_\w+\{[^}\n]*"hidden-[0-9a-f]+"[^}\n]*\} .*$', b"", chunk) for chunk in received]
    for number in (count, count - 1):
        text = re.compile(rb"(?<![\w.])%d(?:,|[\x80-\xff]{2,3})?%03d(?!\d)" % divmod(number, 1_000))
        if any(text.search(chunk) or varint(number) in chunk for chunk in received):
            return True
    return False
