#!/usr/bin/env python3
"""Writes an OCI archive with one layer: the files below a directory, owned by root.

Usage: image.py ROOT ARCHITECTURE VERSION OUTPUT

The image runs ringd as user 65532, who owns /var/lib/ringd. The same files give the same image.
`docker load` and `podman load` read the archive as well, and name the image ringmaster:VERSION.
"""
import gzip
import hashlib
import io
import json
import os
import sys
import tarfile

root, architecture, version, output = sys.argv[1:]
USER = 65532
DATA = "var/lib/ringd"
time = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))


def add(archive, name, content=None, **properties):
    entry = tarfile.TarInfo(name)
    entry.mtime = time
    entry.size = len(content or b"")
    for key, value in properties.items():
        setattr(entry, key, value)
    archive.addfile(entry, io.BytesIO(content or b""))


def layer():
    raw = io.BytesIO()
    with tarfile.open(fileobj=raw, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for directory, directories, files in os.walk(root):
            directories.sort()
            name = os.path.relpath(directory, root)
            if name == DATA:
                add(archive, name, type=tarfile.DIRTYPE, mode=0o700, uid=USER, gid=USER)
            elif name != ".":
                add(archive, name, type=tarfile.DIRTYPE, mode=0o1777 if name == "tmp" else 0o755)
            for file in sorted(files):
                path = os.path.join(directory, file)
                with open(path, "rb") as opened:
                    mode = 0o755 if os.access(path, os.X_OK) else 0o644
                    add(archive, os.path.normpath(os.path.join(name, file)), opened.read(), mode=mode)
    return raw.getvalue()


blobs = {}


def blob(content, media_type):
    digest = hashlib.sha256(content).hexdigest()
    descriptor = {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}
    blobs[path(descriptor)] = content
    return descriptor


def path(descriptor):
    return "blobs/" + descriptor["digest"].replace(":", "/")


def document(value):
    return json.dumps(value, indent=1).encode()


files = layer()
config = {
    "architecture": architecture,
    "os": "linux",
    "config": {
        "User": f"{USER}:{USER}",
        "Entrypoint": ["/usr/bin/ringd"],
        "Env": ["PATH=/usr/bin", "RINGD_IN_IMAGE=1", f"RINGD_DATA_DIR=/{DATA}"],
        "WorkingDir": f"/{DATA}",
        "ExposedPorts": {"8081/tcp": {}, "8081/udp": {}},
        "Labels": {
            "org.opencontainers.image.title": "Ringmaster",
            "org.opencontainers.image.version": version,
            "org.opencontainers.image.licenses": "Apache-2.0",
        },
    },
    "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]},
}
MANIFEST = "application/vnd.oci.image.manifest.v1+json"
manifest = {
    "schemaVersion": 2,
    "mediaType": MANIFEST,
    "config": blob(document(config), "application/vnd.oci.image.config.v1+json"),
    "layers": [blob(gzip.compress(files, mtime=0), "application/vnd.oci.image.layer.v1.tar+gzip")],
}
entry = blob(document(manifest), MANIFEST)
entry["annotations"] = {
    "org.opencontainers.image.ref.name": version,
    "io.containerd.image.name": f"docker.io/library/ringmaster:{version}",
}

# what `docker load` reads without containerd's image store
for_docker = {
    "Config": path(manifest["config"]),
    "RepoTags": [f"ringmaster:{version}"],
    "Layers": [path(layer) for layer in manifest["layers"]],
}

with tarfile.open(output, "w") as archive:
    add(archive, "oci-layout", document({"imageLayoutVersion": "1.0.0"}))
    add(archive, "index.json", document({"schemaVersion": 2, "manifests": [entry]}))
    add(archive, "manifest.json", document([for_docker]))
    for name, content in blobs.items():
        add(archive, name, content)
