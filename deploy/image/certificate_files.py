"""Writes the certificate files of a node. It imports no cryptography, so that the sidecar stays small."""

import os
import tempfile
from pathlib import Path

from ...base.operating_system import sync_fully


def copy_certificates(secret: Path, pod: str, folder: Path) -> None:
    """Copies a pod's two files from a mounted secret to the folder of its node, if they have changed.

    The node cannot mount the secret itself. It would either see the keys of the other pods, or need `subPath`, with
    which Kubernetes never updates a file.

    :raises OSError: the secret lacks one of the files; nothing is copied then
    """
    try:
        contents = {"ca.pem": (secret / "ca.pem").read_bytes(), "node.pem": (secret / f"{pod}.pem").read_bytes()}
    except FileNotFoundError as error:
        raise OSError(f"add {Path(error.filename).name} to the secret that certificates.secretName names") from None
    for name, content in contents.items():
        path = folder / name
        if not path.exists() or path.read_bytes() != content:
            replace_file(path, content)
            print(f"Copied {name} from the secret", flush=True)


def replace_file(path: Path, content: bytes, owner: int | None = None) -> None:
    """Replaces a file in one step, because a node may be reading it. Only its owner can read it."""
    descriptor, name = tempfile.mkstemp(dir=path.parent)
    with open(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        if owner is not None:
            os.fchown(descriptor, owner, -1)
        sync_fully(descriptor)
    os.replace(name, path)
