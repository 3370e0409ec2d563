"""Packs one binary per architecture as an OCI archive, and prints the image's digest.

The format is the OCI image layout, version 1.0.0. It has no timestamps or owners of the build, so the same binaries
give the same image.
"""

import argparse
import gzip
import hashlib
import io
import json
import pathlib
import tarfile

Files = dict[str, bytes]
Descriptor = dict[str, object]

MEDIA_TYPE = "application/vnd.oci.image."
# What the Dockerfile gives; tests/image compares the two. Builders add the PATH.
CONFIG = {
    "User": "65532:65532",
    "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    "Entrypoint": ["/swimlet"],
}


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def tar(files: Files, mode: int) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), mode
            archive.addfile(entry, io.BytesIO(data))
    return output.getvalue()


def compress(data: bytes) -> bytes:
    # The header of `gzip.compress` differs between Python versions.
    output = io.BytesIO()
    with gzip.GzipFile(fileobj=output, mode="wb", mtime=0, compresslevel=6) as file:
        file.write(data)
    return output.getvalue()


def add_blob(files: Files, kind: str, data: bytes) -> Descriptor:
    """Stores a blob and returns its descriptor."""
    files["blobs/" + digest(data).replace(":", "/")] = data
    return {"mediaType": MEDIA_TYPE + kind, "digest": digest(data), "size": len(data)}


def add_manifest(files: Files, kind: str, **fields: object) -> Descriptor:
    return add_blob(files, kind, encode({"schemaVersion": 2, "mediaType": MEDIA_TYPE + kind, **fields}))


def add_image(files: Files, architecture: str, binary: str) -> Descriptor:
    platform = {"architecture": architecture, "os": "linux"}
    layer = tar({"swimlet": pathlib.Path(binary).read_bytes()}, 0o755)
    config = {**platform, "config": CONFIG, "rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}
    descriptor = add_manifest(
        files,
        "manifest.v1+json",
        config=add_blob(files, "config.v1+json", encode(config)),
        layers=[add_blob(files, "layer.v1.tar+gzip", compress(layer))],
    )
    return {**descriptor, "platform": platform}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", metavar="REGISTRY/NAME:TAG")
    parser.add_argument("binaries", metavar="ARCH=BINARY", nargs="+")
    parser.add_argument("--output", type=pathlib.Path, required=True)
    arguments = parser.parse_args()

    files = {"oci-layout": encode({"imageLayoutVersion": "1.0.0"})}
    images = [add_image(files, *pair.split("=", 1)) for pair in arguments.binaries]
    index = add_manifest(files, "index.v1+json", manifests=images)
    index["annotations"] = {
        "io.containerd.image.name": arguments.name,
        "org.opencontainers.image.ref.name": arguments.name.rpartition(":")[2],
    }
    files["index.json"] = encode({"schemaVersion": 2, "manifests": [index]})
    arguments.output.write_bytes(tar(files, 0o644))
    print(index["digest"])


if __name__ == "__main__":
    main()
