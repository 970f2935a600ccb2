"""The settings of a client: checked once, with defaults from the console's environment variables."""

import math
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import TypedDict

from ._trust import Trust

VERSION = "0.11.0"

Duration = float | timedelta

_DEMO_ENDPOINTS = "localhost:8081,localhost:8082,localhost:8083"
_ENDPOINT = re.compile(r"(?:(https?)://)?([\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?((?:/[\w.~-]+)*)/?", re.ASCII)


class Options(TypedDict, total=False):
    ca_file: str | os.PathLike[str] | None
    server_name: str | None
    token: str | None
    token_file: str | os.PathLike[str] | None
    timeout: Duration
    retry_for: Duration


@dataclass(frozen=True, eq=False)
class Endpoint:
    host: str
    port: int
    path: str
    """The path prefix of a proxy."""
    address: str
    authority: str
    """The value of the header `Host`."""
    is_https: bool


def seconds(name: str, duration: Duration, least: float = 0) -> float:
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, bool) or not isinstance(duration, int | float):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {duration!r}")
    if not (math.isfinite(duration) and duration >= least):
        raise ValueError(f"{name} must be finite and at least {least} s, not {duration}")
    return duration


def _parse_endpoint(text: str) -> Endpoint:
    if match := _ENDPOINT.fullmatch(text.strip()):
        scheme, host, port, path = match.groups()
        if not scheme and not port and host.isdigit():
            host, port = "localhost", host
        port = int(port or {"http": 80, "https": 443}.get(scheme, 0))
        if 0 < port < 65536 and "/api/v1" not in path:
            authority = host if port == 80 else f"{host}:{port}"
            return Endpoint(host.strip("[]"), port, path, f"{host}:{port}{path}", authority, scheme == "https")
    raise ValueError(f"invalid endpoint {text!r}; write host:port, for example localhost:8081")


def _check_token(text: str, source: str) -> str:
    token = text.lstrip("\ufeff").strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise ValueError(f"{source} must have one token, as `ringmaster token create` prints it, and nothing else")
    return token


class Settings:
    def __init__(self, endpoints: str | Iterable[str] | None, options: Options) -> None:
        if unknown := options.keys() - Options.__optional_keys__:
            raise TypeError(f"unknown option {min(unknown)!r}; the options are {', '.join(Options.__annotations__)}")
        if endpoints is None:
            endpoints = os.environ.get("RINGMASTER_ENDPOINTS") or _DEMO_ENDPOINTS
        texts = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self.endpoints = [_parse_endpoint(str(text)) for text in texts]
        if not self.endpoints:
            raise ValueError("a client needs at least one endpoint")
        self.timeout = seconds("timeout", options.get("timeout", 15), least=0.001)
        self.retry_for = seconds("retry_for", options.get("retry_for", 10))

        self.server_name = options.get("server_name")
        ca_file = options.get("ca_file") or os.environ.get("RINGMASTER_CA_FILE")
        uses_tls = ca_file or any(endpoint.is_https for endpoint in self.endpoints)
        self.trust = Trust(ca_file) if uses_tls else None

        self.token, self._token_file = options.get("token"), options.get("token_file")
        if self.token is None:
            self._token_file = self._token_file or os.environ.get("RINGMASTER_TOKEN_FILE")
            self.token = self._read_token()
        elif self._token_file:
            raise ValueError("set either token or token_file")
        else:
            self.token = _check_token(self.token, "token")
        if self.token and not self.trust:
            raise ValueError("a token is only sent over TLS; set ca_file, or use https:// endpoints")

    def _read_token(self) -> str | None:
        if not self._token_file:
            return None
        text = Path(self._token_file).read_text(encoding="utf-8", errors="replace")
        return _check_token(text, f"the token file {self._token_file}")

    def replace_token(self, rejected: str | None) -> bool:
        """Reads the token file again, and returns whether it has another token."""
        try:
            self.token = self._read_token() or self.token
        except (OSError, ValueError):
            # the file may be half written
            return False
        return self.token != rejected
