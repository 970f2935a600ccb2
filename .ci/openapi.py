"""openapi.py RINGD FOLDER [CHECK...]: starts a node and uses it only through what it says of itself.

Each CHECK is a program that gets the URL of the node, and the folder with its openapi.json.
"""

import json
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

from openapi_spec_validator import validate
from prometheus_client import parser as text
from prometheus_client.openmetrics import parser as openmetrics

ringd, folder = sys.argv[1], Path(sys.argv[2])


def free_port():
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        tcp.bind(("127.0.0.1", 0))
        udp.bind(tcp.getsockname())
        return tcp.getsockname()[1]


def get(path, accept="*/*"):
    request = urllib.request.Request(f"{base}{path}", headers={"Accept": accept})
    with urllib.request.urlopen(request, timeout=10) as answer:
        return answer.read().decode()


def wait_until_ready():
    for _ in range(600):
        if node.poll() is not None:
            sys.exit(f"ringd ended with {node.returncode}")
        try:
            return get("/readyz")
        except OSError:
            time.sleep(0.1)
    sys.exit("ringd did not get ready in time")


def check_document():
    """The document is valid, and each operation has a name of its own."""
    document = json.loads(get("/api/v1/openapi.json"))
    validate(document)
    operations = [o["operationId"] for path in document["paths"].values() for o in path.values()]
    assert len(operations) == len(set(operations)), sorted(operations)
    (folder / "openapi.json").write_text(json.dumps(document))
    return len(operations)


def check_client():
    """A generated client writes, reads and deletes, JSON and raw bytes."""
    generate = ["openapi-python-client", "generate", "--meta", "none", "--fail-on-warning"]
    # the generator knows text by its type only
    config = folder / "config.json"
    overrides = {"application/openmetrics-text": "text/plain"}
    config.write_text(json.dumps({"content_type_overrides": overrides}))
    source = ["--path", folder / "openapi.json", "--config", config]
    subprocess.run([*generate, *source, "--output-path", folder / "ring_client"], check=True)
    sys.path.insert(0, str(folder))
    from ring_client import Client
    from ring_client.api.data import delete, read, write
    from ring_client.models import ErrorBody, PutRequest, ReadResponse, WriteResponse
    from ring_client.types import File

    client = Client(base_url=base)
    for value in [{"n": 1.5, "list": [None, True]}, "text", 7]:
        written = write.sync("a/b", client=client, body=PutRequest(value=value))
        assert isinstance(written, WriteResponse), written
        found = read.sync("a/b", client=client)
        assert isinstance(found, ReadResponse) and found.context == written.context, found
        shown = found.value.to_dict() if hasattr(found.value, "to_dict") else found.value
        assert shown == value, found
    deleted = delete.sync("a/b", client=client)
    assert isinstance(deleted, WriteResponse), deleted
    gone = read.sync("a/b", client=client)
    assert isinstance(gone, ErrorBody) and gone.code == "KEY_NOT_FOUND", gone

    with open(ringd, "rb") as some:
        content = some.read(1000)
        (folder / "bytes").write_bytes(content)
    with open(folder / "bytes", "rb") as payload:
        written = write.sync("raw", client=client, body=File(payload=payload))
    assert isinstance(written, WriteResponse), written
    with urllib.request.urlopen(
        urllib.request.Request(
            f"{base}/api/v1/data/raw", headers={"Accept": "application/octet-stream"}
        )
    ) as answer:
        assert answer.read() == content


def check_metrics():
    """Both formats parse and have the same families, and no two families share a name."""
    found = []
    for parser, accept in [(openmetrics, "application/openmetrics-text"), (text, "text/plain")]:
        families = parser.text_string_to_metric_families(get("/metrics", accept))
        types = [(family.name, family.type) for family in families]
        assert len(types) == len(dict(types)), sorted(types)
        found.append(sorted(types))
    assert found[0] == found[1], found
    return len(found[0])


port = free_port()
base = f"http://127.0.0.1:{port}"
node = subprocess.Popen(
    [ringd, "--node-id=node-1", f"--port={port}", f"--data-dir={folder}/data"],
    stdout=subprocess.DEVNULL,
)
try:
    wait_until_ready()
    operations = check_document()
    check_client()
    metrics = check_metrics()
    for check in sys.argv[3:]:
        subprocess.run([check, base, folder], check=True)
finally:
    node.send_signal(signal.SIGINT)
    node.wait()
print(f"openapi: {operations} operations, a generated client works, {metrics} metrics parse")
