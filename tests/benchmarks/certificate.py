"""A certificate for the listeners of both systems, so that clients can connect with TLS."""

from __future__ import annotations

import shutil
import tempfile
import time
from pathlib import Path

from klamm.transport.tls.authority import CertificateAuthority

HOST = "127.0.0.1"


class Certificate:
    """A new authority and a server certificate, in a temporary folder."""

    def __init__(self) -> None:
        self._folder = Path(tempfile.mkdtemp(prefix="klamm-tls-"))
        self.key_store = self._folder / "server.pem"
        """The file with the private key and the certificate."""
        authority = CertificateAuthority.create("benchmarks", time.time())
        self.key_store.write_bytes(authority.issue("server", hosts=[HOST], days=1))
        (self._folder / "ca.pem").write_bytes(authority.certificate)

    def add_to(self, servers: str, protocol: str = "ssl") -> str:
        """Appends the TLS settings to addresses, in the form that programs/confluent_client.py reads."""
        return f"{servers}?security.protocol={protocol}&ssl.ca.location={self._folder / 'ca.pem'}"

    def close(self) -> None:
        """Removes the folder. May be called twice."""
        shutil.rmtree(self._folder, ignore_errors=True)
