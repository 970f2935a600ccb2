"""Connections to both ports of a node. They parse little, because the load shares the CPUs with the nodes."""

import asyncio
import functools
import json
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, NamedTuple

from cluster import Cluster

# Reading each event at once would take more CPU time than sending it.
FOLLOW_SECONDS = 0.1

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Refused(Exception):
    """The node was overloaded or restarting, which a client survives."""


class Response(NamedTuple):
    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


@functools.cache
def trusting(ca_file: Path) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=ca_file)


async def connect(cluster: Cluster, port: int) -> Streams:
    context = trusting(cluster.root / "certs/ca.crt") if cluster.tls else None
    return await asyncio.open_connection("127.0.0.1", port, ssl=context)


class Http:
    def __init__(self, streams: Streams, headers: str) -> None:
        (self.reader, self.writer), self.headers = streams, headers

    @classmethod
    async def open(cls, cluster: Cluster, node: int) -> "Http":
        headers = f"Host: 127.0.0.1:{cluster.ports[node]}\r\n"
        if node % 2:
            headers += "User-Agent: training/1.0\r\nAccept: */*\r\n"
        if cluster.token:
            headers += f"Authorization: Bearer {cluster.token}\r\n"
        return cls(await connect(cluster, cluster.ports[node]), headers)

    def write(self, method: str, path: str, body: object, header: str) -> None:
        """Bytes are sent as they are, and any other body as JSON."""
        head = f"{method} {path} HTTP/1.1\r\n{self.headers}" + (f"{header}\r\n" if header else "")
        if body is None:
            self.writer.write(f"{head}\r\n".encode())
            return
        kind, data = ("octet-stream", body) if isinstance(body, bytes) else ("json", json.dumps(body).encode())
        self.writer.write(f"{head}Content-Type: application/{kind}\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)

    async def send(self, method: str, path: str, body: object = None, header: str = "") -> Response:
        """A status that shows a wrong request ends the training, because it would train the wrong code."""
        self.write(method, path, body, header)
        head = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        status, length = int(head[9:12]), head.partition(b"\ncontent-length: ")[2].partition(b"\r")[0]
        if b"\ntransfer-encoding: chunked" in head:
            data = b"".join([chunk async for chunk in self.chunks()])
        else:
            data = await self.reader.readexactly(int(length or 0) if status != 304 else 0)
        if status in (429, 503, 504):
            raise Refused
        if status not in (200, 304, 409, 412) and b"KEY_NOT_FOUND" not in data:
            raise RuntimeError(f"{method} {path}: {status} {data[:500]!r}")
        return Response(status, data)

    async def follow(self, path: str) -> None:
        """Discards a stream until the node ends it."""
        self.write("GET", path, None, "Connection: close")
        while await self.reader.read(1 << 16):
            await asyncio.sleep(FOLLOW_SECONDS)

    async def chunks(self) -> AsyncIterator[bytes]:
        while size := int(await self.reader.readuntil(b"\r\n"), 16):
            yield (await self.reader.readexactly(size + 2))[:-2]
        await self.reader.readuntil(b"\r\n")


class Redis:
    def __init__(self, streams: Streams) -> None:
        self.reader, self.writer = streams

    @classmethod
    async def open(cls, cluster: Cluster, node: int) -> "Redis":
        redis = cls(await connect(cluster, cluster.redis_ports[node]))
        if cluster.token:
            await redis.send(["AUTH", cluster.token])
        return redis

    async def send(self, *commands: list[object]) -> list[Any]:
        """Sends the commands as a pipeline, and returns their replies."""
        parts = []
        for command in commands:
            words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
            parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)]
        self.writer.write(b"".join(parts))
        replies = [await self.reply() for _ in commands]
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, Refused):
                raise reply
            if isinstance(reply, RuntimeError):
                raise RuntimeError(f"{command[0]}: {reply}")
        return replies

    async def reply(self) -> Any:
        line = await self.reader.readuntil(b"\r\n")
        kind, rest = line[:1], line[1:-2]
        if kind == b"-":
            return Refused() if rest.startswith(b"TRYAGAIN") else RuntimeError(rest.decode())
        if kind == b"$" and int(rest) >= 0:
            return (await self.reader.readexactly(int(rest) + 2))[:-2]
        if kind == b"*":
            return [await self.reply() for _ in range(int(rest))]
        return rest
