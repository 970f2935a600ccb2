"""Real nodes on loopback, which always stop cleanly: only then does an instrumented binary write its counts."""

import contextlib
import os
import random
import socket
import subprocess
import time
from pathlib import Path
from typing import IO

# Below the ports that Linux gives to outgoing connections.
PORTS = range(20000, 32000)
STOP_SECONDS = 120

# Small enough for the load to close log segments, write checkpoints, rotate journals and collect tombstones.
SETTINGS = {
    "RINGD_STORAGE_SEGMENT_BYTES": str(8 << 20),
    "RINGD_STORAGE_TOMBSTONE_GRACE": "8s",
    "RINGD_HISTORY_PREFIXES": "config/",
}
ATTEMPTS = 10
ATTEMPT_PAUSE_SECONDS = 3


def free_ports(count: int) -> list[int]:
    ports: list[int] = []
    for port in random.SystemRandom().sample(PORTS, len(PORTS)):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind(("127.0.0.1", port))
                udp.bind(("127.0.0.1", port))
            except OSError:
                continue
        ports.append(port)
        if len(ports) == count:
            return ports
    raise RuntimeError("no free ports")


class Cluster:
    """Up to four nodes, numbered from 0, with their files in `root`. Leaving the `with` block stops them."""

    def __init__(self, ringd: Path, ringmaster: Path, root: Path, tls: bool) -> None:
        self.ringd, self.ringmaster, self.root, self.tls = ringd, ringmaster, root, tls
        ports = free_ports(8)
        self.ports, self.redis_ports = ports[:4], ports[4:]
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.consoles: list[subprocess.Popen[bytes]] = []
        self.token = ""
        # the settings of the person who builds must not reach the nodes or the console
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith(("RINGD_", "RINGMASTER_"))}
        root.mkdir()
        (root / "console.toml").touch()
        self.environment["RINGMASTER_CONFIG"] = str(root / "console.toml")
        if tls:
            self.create_credentials()
        scheme = "https://" if tls else ""
        self.environment["RINGMASTER_ENDPOINTS"] = ",".join(f"{scheme}127.0.0.1:{port}" for port in self.ports[:3])

    def create_credentials(self) -> None:
        self.run("cert", "create", "--dir", "certs", *(f"node-{n}=127.0.0.1" for n in range(4)))
        self.token = self.run("token", "create", "admin", "--file", "tokens.toml", "--operate").strip()
        for name, text in [("admin.token", self.token), ("keyring", self.run("keyring", "generate"))]:
            (self.root / name).touch(0o600)
            (self.root / name).write_text(text)
        self.environment |= {"RINGMASTER_CA_FILE": "certs/ca.crt", "RINGMASTER_TOKEN_FILE": "admin.token"}

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        processes = [*self.consoles, *self.nodes.values()]
        try:
            if failure is None:
                self.stop(*self.nodes)
        finally:
            for process in processes:
                process.kill()
                process.wait()

    def start(self, *nodes: int, **settings: str) -> None:
        """Returns when all running nodes serve. Node 0 founds the cluster."""
        for n in nodes:
            flags = [f"--node-id=node-{n}", f"--port={self.ports[n]}", f"--redis-port={self.redis_ports[n]}"]
            flags += [f"--advertise=127.0.0.1:{self.ports[n]}"]
            if n > 0:
                flags += [f"--seed-node=127.0.0.1:{self.ports[0]}"]
            if self.tls:
                flags += [f"--tls-dir=certs/node-{n}", "--tokens-file=tokens.toml", "--gossip-keyring-file=keyring"]
            with self.log(n).open("ab") as log:
                self.nodes[n] = self.spawn([self.ringd, *flags], log, SETTINGS | settings)
        self.run("wait", "--members", str(len(self.nodes)), "--timeout", "5m")

    def stop(self, *nodes: int) -> None:
        for n in nodes:
            self.nodes[n].terminate()
        for n in nodes:
            if self.nodes[n].wait(STOP_SECONDS) != 0:
                raise RuntimeError(f"node-{n} did not stop cleanly:\n{self.log(n).read_text()[-4000:]}")
            del self.nodes[n]

    def log(self, node: int) -> Path:
        return self.root / f"node-{node}.log"

    def spawn(self, command: list[str | Path], output: IO[bytes] | int, more: dict[str, str]) -> subprocess.Popen[bytes]:
        environment = self.environment | more
        return subprocess.Popen(command, cwd=self.root, env=environment, stdout=output, stderr=output)

    def run_beside(self, *arguments: str) -> None:
        """Starts a subcommand of the console that runs until the cluster stops."""
        self.consoles.append(self.spawn([self.ringmaster, *arguments], subprocess.DEVNULL, {}))

    def run_until_done(self, *arguments: str) -> None:
        """Repeats a subcommand that may fail on a busy machine, such as a repair while hints arrive."""
        for _ in range(ATTEMPTS - 1):
            with contextlib.suppress(RuntimeError):
                self.run(*arguments)
                return
            time.sleep(ATTEMPT_PAUSE_SECONDS)
        self.run(*arguments)

    def run(self, *arguments: str, exit_codes: tuple[int, ...] = (0,)) -> str:
        """Runs a subcommand of the console, and returns its output."""
        command: list[str | Path] = [self.ringmaster, *arguments]
        ran = subprocess.run(command, cwd=self.root, env=self.environment, capture_output=True, text=True, check=False)
        if ran.returncode not in exit_codes:
            raise RuntimeError(f"ringmaster {' '.join(arguments)}: exit code {ran.returncode}\n{ran.stdout}{ran.stderr}")
        return ran.stdout
