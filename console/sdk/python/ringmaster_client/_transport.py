"""Sends one request to one node, over pooled connections. It follows no redirect.

It repeats a request only after a refusal that a new token can remedy.
"""

import _socket
import contextlib
import http.client
import json
import math
import os
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Literal, NoReturn

from ._errors import Outcome, RingError, is_of_application, of_response, unreachable, with_outcome
from ._scope import Scope
from ._settings import VERSION, Endpoint, Settings

FRESH = 1.0
"""A restarting node closes a connection after 1.2 s without a request, so a write uses none that is older."""
_IDLE_SECONDS = 10.0
_IDLE_CONNECTIONS = 64
_CONNECT_TIMEOUT = 5.0
_RESPONSE_BYTES = 64 << 20
_FIXED_HEADERS = f"User-Agent: ringmaster-client-python/{VERSION}\r\nAccept-Encoding: identity"
_BROKEN = (OSError, http.client.HTTPException)

Kind = Literal["read", "items", "write", "renewal", "watch"]
"""Each has its own queue. A page of `items` may wait for a deploy, and must not keep other reads waiting."""


@dataclass(slots=True)
class Request:
    kind: Kind | Literal["health"]
    method: str
    path: str
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    expects: str | None = "context"
    """A field without which a 200 is not from a node."""
    parse: Callable[[bytes], Any] = json.loads
    created: float = field(default_factory=monotonic)
    """Since when its call has waited, also for a thread or for its turn."""

    def encode(self, endpoint: Endpoint, token: str | None) -> bytes:
        """`HTTPConnection` would take a tenth of a call's CPU time for this, and send the body in a second packet."""
        lines = [f"{self.method} {endpoint.path}{self.path} HTTP/1.1", f"Host: {endpoint.authority}", _FIXED_HEADERS]
        for name, value in self.headers.items():
            if not (isinstance(value, str) and value.isascii() and value.isprintable()):
                raise ValueError(f"{value!r} is not valid in the header {name}")
            lines.append(f"{name}: {value}")
        if token:
            lines.append(f"Authorization: Bearer {token}")
        body = self.body or b""
        if self.method in ("POST", "PUT"):
            lines.append(f"Content-Length: {len(body)}")
        return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


class Connection:
    def __init__(self, endpoint: Endpoint, settings: Settings, timeout: float) -> None:
        self.endpoint = endpoint
        self.pid = os.getpid()
        self.idle_since = 0.0
        self.scopes: list[Scope] = []
        tls = settings.trust.context() if settings.trust else None
        self.socket = socket.create_connection((endpoint.host, endpoint.port), min(timeout, _CONNECT_TIMEOUT))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=settings.server_name or endpoint.host)

    def is_open(self) -> bool:
        # Windows has only `select`, which elsewhere fails for descriptors above 1023
        if not hasattr(select, "poll"):
            return not select.select([self.socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return not poll.poll(0)

    def response(self, seconds: float, timeout: float) -> http.client.HTTPResponse | None:
        """Reads the headers of a response, if it begins within `seconds`. `timeout` limits each later silence."""
        # a new one for each wait, because its file refuses any read after a timeout
        response = http.client.HTTPResponse(self.socket)
        has_begun = False
        try:
            self.socket.settimeout(max(seconds, 0.001))
            # `poll` would also wake for the session tickets of TLS
            response.fp.peek(1)
            has_begun = True
            self.socket.settimeout(timeout)
            response.begin()
        except BaseException as cause:
            response.close()
            if has_begun or not isinstance(cause, TimeoutError) or cause.errno or is_of_application(cause):
                raise
            return None
        return response

    def interrupt(self) -> None:
        with contextlib.suppress(OSError):
            if isinstance(self.socket, _socket.socket):
                # `SSLSocket.shutdown` would also turn off TLS under the thread that is sending
                _socket.socket.shutdown(self.socket, socket.SHUT_RDWR)
            else:
                # eventlet and gevent wrap their sockets
                self.socket.shutdown(socket.SHUT_RDWR)

    def leave_scopes(self) -> None:
        while self.scopes:
            self.scopes.pop().discard(self.interrupt)

    def close(self) -> None:
        if self.pid == os.getpid():
            self.leave_scopes()
            # a forked child may have a copy of the descriptor
            self.interrupt()
        self.socket.close()


class Stream:
    """The lines of a watch."""

    def __init__(self, connection: Connection, response: http.client.HTTPResponse, all: set["Stream"]) -> None:
        self.endpoint, self._connection, self._response = connection.endpoint, connection, response
        self._heard, self._end, self._all = monotonic(), "connection closed", all
        all.add(self)

    def end_if_silent(self, since: float) -> None:
        """Makes `read_line` fail, unless it has returned a line since this moment. Any thread may call it."""
        if self._heard < since:
            self._end = "the node responds to no request"
            self._connection.interrupt()

    def read_line(self, timeout: float) -> bytes:
        try:
            if self._connection.pid != os.getpid():
                raise ConnectionError("the connection belongs to the parent process")
            self._connection.socket.settimeout(timeout)
            line = self._response.readline(_RESPONSE_BYTES)
        except _BROKEN as cause:
            if is_of_application(cause):
                raise
            raise unreachable(self.endpoint.address, cause) from cause
        if len(line) == _RESPONSE_BYTES:
            raise RingError(f"{self.endpoint.address}: an event is larger than 64 MiB")
        if not line.endswith(b"\n"):
            raise unreachable(self.endpoint.address, ConnectionError(self._end))
        self._heard = monotonic()
        return line

    def close(self) -> None:
        self._all.discard(self)
        self._connection.close()
        self._response.close()


@dataclass(slots=True)
class Response:
    body: Any
    """The parsed JSON, or the `Stream` of a watch."""
    sent: float
    was_forwarded: bool = False


@dataclass(slots=True, eq=False)
class Exchange:
    """A request that has a connection."""

    endpoint: Endpoint
    request: Request
    timeout: float
    scopes: Sequence[Scope]
    token: str | None
    connection: Connection | None
    """`None` once the response is read, or the request has failed."""
    sent: float
    expires: float = math.inf
    """The response has to begin before this moment."""

    def failure(self, cause: Exception) -> RingError:
        return self.with_outcome(unreachable(self.endpoint.address, cause), "unknown")

    def with_outcome(self, error: RingError, outcome: Outcome) -> RingError:
        return with_outcome(error, outcome if self.request.kind in ("write", "renewal") else "none")

    def close(self) -> None:
        connection, self.connection = self.connection, None
        if connection:
            connection.close()

    def abort(self, cause: BaseException) -> NoReturn:
        """Raises a failure of the connection as a `RingError`, and anything else as it is."""
        self.close()
        if isinstance(cause, _BROKEN) and not is_of_application(cause):
            raise self.failure(cause) from cause
        raise cause


class Transport:
    """The connections of one client in one process. Each step on its collections is atomic, so it needs no mutex."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._idle: dict[Endpoint, deque[Connection]] = {endpoint: deque() for endpoint in settings.endpoints}
        self._streams: dict[Endpoint, set[Stream]] = {endpoint: set() for endpoint in settings.endpoints}
        self._is_closed = False

    def close(self) -> None:
        """Keeps no connection from now on, but still sends requests."""
        self._is_closed = True
        for endpoint in self._idle:
            self.close_idle(endpoint)

    def close_idle(self, endpoint: Endpoint) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle[endpoint].pop().close()

    def end_streams(self, endpoint: Endpoint, silent_since: float) -> None:
        for stream in self._streams[endpoint].copy():
            stream.end_if_silent(silent_since)

    def send(self, endpoint: Endpoint, request: Request, timeout: float, scopes: Sequence[Scope]) -> Response:
        """`timeout` limits each silence of the node. Only a write or renewal fails with another outcome than `none`."""
        exchange = self.start(endpoint, request, timeout, scopes, timeout)
        try:
            response = self.receive(exchange, math.inf)
        finally:
            exchange.close()
        assert response
        return response

    def start(
        self, endpoint: Endpoint, request: Request, timeout: float, scopes: Sequence[Scope], patience: float
    ) -> Exchange:
        """The first half of `send`. It also fails if the node takes neither connection nor request for `patience`."""
        for scope in scopes:
            scope.check()
        token, patience = self._settings.token, min(patience, timeout)
        message = request.encode(endpoint, token)
        connection = self._connect(endpoint, patience, FRESH if request.kind == "write" else _IDLE_SECONDS)
        exchange = Exchange(endpoint, request, timeout, scopes, token, connection, monotonic())
        try:
            for scope in scopes:
                connection.scopes.append(scope)
                scope.add(connection.interrupt)
            connection.socket.settimeout(patience)
            # a node that refuses a large body closes the connection, and its response says why
            with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                connection.socket.sendall(message)
        except BaseException as cause:
            exchange.abort(cause)
        exchange.expires = monotonic() + timeout
        return exchange

    def receive(self, exchange: Exchange, seconds: float) -> Response | None:
        """The second half of `send`. `None` if the response has not begun within `seconds`; the request stays open."""
        try:
            return self._receive(exchange, seconds)
        except RingError as error:
            if error.status != 401 or not self._settings.replace_token(exchange.token):
                raise
        return self.send(exchange.endpoint, exchange.request, exchange.timeout, exchange.scopes)

    def _receive(self, exchange: Exchange, seconds: float) -> Response | None:
        endpoint, request, connection = exchange.endpoint, exchange.request, exchange.connection
        assert connection
        try:
            left = exchange.expires - monotonic()
            response = connection.response(min(seconds, left), exchange.timeout)
            if not response:
                if seconds < left:
                    return None
                raise TimeoutError("timed out")
            if request.kind == "watch" and response.status == 200:
                stream, exchange.connection = Stream(connection, response, self._streams[endpoint]), None
                return Response(stream, exchange.sent)
            with response:
                body = response.read(_RESPONSE_BYTES)
                if response.length or not response.isclosed():
                    raise ConnectionError("the response is incomplete, or larger than 64 MiB")
        except BaseException as cause:
            exchange.abort(cause)
        exchange.connection = None
        self._keep(connection, response.will_close)

        if response.status == 200:
            with contextlib.suppress(ValueError):
                parsed = request.parse(body) if request.expects else {}
                if isinstance(parsed, dict) and (not request.expects or request.expects in parsed):
                    return Response(parsed, exchange.sent, "X-Ring-Coordinator" in response.headers)
        error, outcome = of_response(endpoint.address, response.status, body)
        retry_after = response.headers.get("Retry-After", "")
        error._retry_after = float(retry_after) if retry_after.isdecimal() else 0
        raise exchange.with_outcome(error, outcome)

    def _connect(self, endpoint: Endpoint, timeout: float, longest_idle: float) -> Connection:
        with contextlib.suppress(IndexError):
            while True:
                connection = self._idle[endpoint].pop()
                if monotonic() - connection.idle_since < longest_idle and connection.is_open():
                    return connection
                connection.close()
        try:
            return Connection(endpoint, self._settings, timeout)
        except OSError as cause:
            if is_of_application(cause):
                raise
            error = unreachable(endpoint.address, cause)
            if isinstance(cause, ssl.SSLCertVerificationError):
                error.temporary, error._is_rejection = False, True
            raise error from cause

    def _keep(self, connection: Connection, will_close: bool) -> None:
        connection.leave_scopes()
        connection.idle_since = monotonic()
        if will_close:
            return connection.close()
        idle = self._idle[connection.endpoint]
        idle.append(connection)
        if self._is_closed:
            return self.close_idle(connection.endpoint)
        with contextlib.suppress(IndexError):
            while len(idle) > _IDLE_CONNECTIONS or connection.idle_since - idle[0].idle_since > _IDLE_SECONDS:
                idle.popleft().close()
