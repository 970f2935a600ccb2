"""Sends one request to one node, over pooled connections. It repeats nothing, and follows no redirect."""

import _socket
import contextlib
import http.client
import json
import os
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, Literal

from ._errors import RingError, of_response, unreachable, with_outcome
from ._scope import Scope
from ._settings import VERSION, Endpoint, Settings

FRESH = 1.0
"""A restarting node closes a connection after 1.2 s without a request, so a write uses none that is older."""
_IDLE_SECONDS = 10.0
_IDLE_CONNECTIONS = 64
_CONNECT_TIMEOUT = 5.0
_RESPONSE_BYTES = 64 << 20
_BROKEN = (OSError, http.client.HTTPException)

Kind = Literal["read", "write", "renewal", "watch"]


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


class Connection:
    def __init__(self, endpoint: Endpoint, settings: Settings, timeout: float) -> None:
        self.endpoint = endpoint
        self.pid = os.getpid()
        self.idle_since = 0.0
        self.scopes: list[Scope] = []
        self.socket = socket.create_connection((endpoint.host, endpoint.port), min(timeout, _CONNECT_TIMEOUT))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if settings.tls:
            self.socket = settings.tls.wrap_socket(self.socket, server_hostname=settings.server_name or endpoint.host)
        self.http = http.client.HTTPConnection(endpoint.host, endpoint.port)
        # it would reconnect without TLS
        self.http.sock, self.http.auto_open = self.socket, 0

    def is_open(self) -> bool:
        # Windows has only `select`, which elsewhere fails for descriptors above 1023
        if not hasattr(select, "poll"):
            return not select.select([self.socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return not poll.poll(0)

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
        self.http.close()


class Stream:
    """The lines of a watch."""

    def __init__(self, connection: Connection, response: http.client.HTTPResponse) -> None:
        self.endpoint, self._connection, self._response = connection.endpoint, connection, response

    def read_line(self, timeout: float) -> bytes:
        try:
            if self._connection.pid != os.getpid():
                raise ConnectionError("the connection belongs to the parent process")
            self._connection.socket.settimeout(timeout)
            line = self._response.readline(_RESPONSE_BYTES)
        except _BROKEN as cause:
            raise unreachable(self.endpoint.address, cause) from cause
        if len(line) == _RESPONSE_BYTES:
            raise RingError(f"{self.endpoint.address}: an event is larger than 64 MiB")
        if not line.endswith(b"\n"):
            raise unreachable(self.endpoint.address, ConnectionError("connection closed"))
        return line

    def close(self) -> None:
        self._connection.close()
        self._response.close()


@dataclass(slots=True)
class Response:
    body: Any
    """The parsed JSON, or the `Stream` of a watch."""
    sent: float
    was_forwarded: bool = False


class Transport:
    """The connections of one client in one process. Each step on a `deque` is atomic, so it needs no mutex."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._idle: dict[Endpoint, deque[Connection]] = {endpoint: deque() for endpoint in settings.endpoints}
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

    def send(self, endpoint: Endpoint, request: Request, timeout: float, scopes: Sequence[Scope]) -> Response:
        """`timeout` limits each silence of the node. Only a write or renewal fails with another outcome than `none`."""
        token = self._settings.token
        try:
            return self._send(endpoint, request, timeout, scopes, token)
        except RingError as error:
            if error.status != 401 or not self._settings.replace_token(token):
                raise
        return self._send(endpoint, request, timeout, scopes, self._settings.token)

    def _send(
        self, endpoint: Endpoint, request: Request, timeout: float, scopes: Sequence[Scope], token: str | None
    ) -> Response:
        for scope in scopes:
            scope.check()
        headers = {"User-Agent": f"ringmaster-client-python/{VERSION}", **request.headers}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        has_effect = request.kind in ("write", "renewal")
        connection = self._connect(endpoint, timeout, FRESH if request.kind == "write" else _IDLE_SECONDS)
        try:
            for scope in scopes:
                connection.scopes.append(scope)
                scope.add(connection.interrupt)
            if connection.socket.gettimeout() != timeout:
                connection.socket.settimeout(timeout)
            sent = monotonic()
            # a node that refuses a large body closes the connection, and its response says why
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.http.request(request.method, endpoint.path + request.path, request.body, headers)
            response = connection.http.getresponse()
            if request.kind == "watch" and response.status == 200:
                return Response(Stream(connection, response), sent)
            with response:
                body = response.read(_RESPONSE_BYTES)
                if response.length or not response.isclosed():
                    raise ConnectionError("the response is incomplete, or larger than 64 MiB")
        except _BROKEN as cause:
            connection.close()
            raise with_outcome(unreachable(endpoint.address, cause), "unknown" if has_effect else "none") from cause
        except BaseException:
            connection.close()
            raise
        self._keep(connection, response.will_close)

        if response.status == 200:
            with contextlib.suppress(ValueError):
                parsed = request.parse(body) if request.expects else {}
                if isinstance(parsed, dict) and (not request.expects or request.expects in parsed):
                    return Response(parsed, sent, "X-Ring-Coordinator" in response.headers)
        error, outcome = of_response(endpoint.address, response.status, body)
        retry_after = response.headers.get("Retry-After", "")
        error._retry_after = float(retry_after) if retry_after.isdecimal() else 0
        raise with_outcome(error, outcome if has_effect else "none")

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
