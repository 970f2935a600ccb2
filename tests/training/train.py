#!/usr/bin/env python3
"""Takes clusters through the life of a real one, so that an instrumented ringd records which code is used.

Usage: tests/training/train.py RINGD RINGMASTER
The compiler optimises code that this misses for size. Each phase has a number of actions, so a slow machine trains the same.
"""

import asyncio
import contextlib
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random

from applications import BATCH, DATA, HTTP_MIX, REDIS_MIX, USERS, value
from cluster import Cluster
from connections import Http, Redis, Refused

SEED = Random(1)
RETRY_SECONDS = 0.05
WATCHERS = 24
JOURNALLED_KEYS = 50_000
BROKEN = (OSError, asyncio.IncompleteReadError)


class Load:
    """Clients of both ports that share a number of actions, and watchers of what they change."""

    def __init__(self, cluster: Cluster, actions: int) -> None:
        self.cluster, self.left, self.retries_left = cluster, actions, actions * 10

    async def run(self, clients: int) -> None:
        nodes = sorted(self.cluster.nodes)
        watchers = [asyncio.create_task(self.watch(nodes[n % len(nodes)], n)) for n in range(min(clients, WATCHERS))]
        await asyncio.gather(*(self.act(Random(SEED.random()), nodes, n % 4 == 3) for n in range(clients)))
        for watcher in watchers:
            watcher.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await watcher

    async def act(self, random: Random, nodes: list[int], uses_redis: bool) -> None:
        kind, mix = (Redis, REDIS_MIX) if uses_redis else (Http, HTTP_MIX)
        actions, weights = list(mix), list(mix.values())
        while self.left > 0:
            try:
                connection = await kind.open(self.cluster, random.choice(nodes))
                with contextlib.closing(connection.writer):
                    # most connections are kept, but scripts open one for each request
                    for action in random.choices(actions, weights, k=random.choice([1, 1, 400])):
                        if self.left <= 0:
                            break
                        await action(connection, random)
                        self.left -= 1
            except (Refused, *BROKEN) as error:
                self.retries_left -= 1
                if self.retries_left < 0:
                    raise RuntimeError("the cluster refuses most requests") from error
                await asyncio.sleep(RETRY_SECONDS)

    async def watch(self, node: int, n: int) -> None:
        while True:
            with contextlib.suppress(Refused, *BROKEN):
                http = await Http.open(self.cluster, node)
                with contextlib.closing(http.writer):
                    if n % 8 == 7:
                        await http.send("GET", f"{DATA}/locks:{n // 8}?wait=5")
                    else:
                        await http.follow(f"/api/v1/watch?{'key=status' if n % 2 else 'prefix=config/'}")
            await asyncio.sleep(RETRY_SECONDS)


def load(cluster: Cluster, actions: int, clients: int, during: tuple[str, ...] = ()) -> None:
    """`during` is a subcommand of the console that runs at the same time."""

    async def both() -> None:
        command = [asyncio.to_thread(cluster.run_until_done, *during)] if during else []
        await asyncio.gather(Load(cluster, actions).run(clients), *command)

    asyncio.run(both())


async def create_keys(cluster: Cluster, prefix: str, count: int) -> None:
    http = await Http.open(cluster, 0)
    with contextlib.closing(http.writer):
        for first in range(0, count, 200):
            entries = [{"key": f"{prefix}{n}", "value": value(SEED)} for n in range(first, first + 200)]
            await http.send("POST", f"{BATCH}/put", {"entries": entries})


@contextlib.contextmanager
def phase(name: str) -> Iterator[None]:
    began = time.monotonic()
    print(f"{name} ...", end=" ", flush=True)
    yield
    print(f"{time.monotonic() - began:.0f} s", flush=True)


def form(cluster: Cluster) -> None:
    cluster.start(0)
    cluster.start(1, 2, RINGD_REDIS_OVERLAP=str(cluster.tls).lower())
    cluster.run_beside("watch", "--prefix", "locks:")


def train_without_tls(cluster: Cluster) -> None:
    with phase("quiet and busy clients"):
        form(cluster)
        asyncio.run(create_keys(cluster, "users:", USERS))
        for actions, clients in [(6000, 1), (12_000, 8), (40_000, 48)]:
            load(cluster, actions, clients)
    with phase("hints for a stopped node"):
        cluster.stop(2)
        load(cluster, 5000, 16)
        cluster.start(2)
        load(cluster, 3000, 16)
    with phase("anti-entropy after an outage without hints"):
        cluster.stop(0, 1, 2)
        cluster.start(0, 1, RINGD_STORAGE_HINT_BYTES="0")
        load(cluster, 5000, 16)
        cluster.start(2)
        load(cluster, 2000, 8, during=("repair", "--wait"))
    with phase("a lost disk, and a fourth node"):
        cluster.stop(1)
        shutil.rmtree(cluster.root / "data/node-1")
        cluster.start(1)
        cluster.start(3)
        load(cluster, 5000, 16)
    with phase("a backup, and the operator's questions"):
        load(cluster, 2000, 8, during=("backup", "../backups"))
        cluster.run("history", "--prefix", "config/", "--diff")
        cluster.run("revert", "--prefix", "config/app/1", "--to", f"{datetime.now(UTC) - timedelta(seconds=20):%Y-%m-%dT%H:%M:%SZ}", "--incomplete", "--delete", "--yes", exit_codes=(0, 1))
        for question in ["status", "doctor", "du", "top", "events", "export"]:
            cluster.run(question, exit_codes=(0, 1))


def train_with_tls(cluster: Cluster) -> None:
    with phase("a restore, with TLS and tokens"):
        form(cluster)
        cluster.run("restore", "../backups", "--yes")
    with phase("clients with TLS and tokens"):
        for actions, clients in [(3000, 2), (20_000, 32)]:
            load(cluster, actions, clients)
    with phase("a clean restart"):
        load(cluster, 4000, 16, during=("restart", "--clean", "--yes"))


def train_history(cluster: Cluster) -> None:
    with phase("questions about a long key history"):
        cluster.start(0)
        asyncio.run(create_keys(cluster, "config/", JOURNALLED_KEYS))
        # the first queries after a start read the journals whole
        for _ in range(3):
            cluster.stop(0)
            cluster.start(0)
            for n in SEED.sample(range(JOURNALLED_KEYS), 10):
                cluster.run("history", f"config/{n}")
            cluster.run("history", "--prefix", "config/12")


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    ringd, ringmaster = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as root:
        with Cluster(ringd, ringmaster, Path(root, "plain"), tls=False) as cluster:
            train_without_tls(cluster)
        with Cluster(ringd, ringmaster, Path(root, "tls"), tls=True) as cluster:
            train_with_tls(cluster)
        with Cluster(ringd, ringmaster, Path(root, "history"), tls=False) as cluster:
            train_history(cluster)


if __name__ == "__main__":
    main()
