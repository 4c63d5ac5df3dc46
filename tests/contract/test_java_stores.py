"""Reads a store that Java's keytool has written."""

import shutil
import subprocess
from pathlib import Path

import pytest
from klamm.transport.tls.certificates import Certificates, TlsFiles

pytestmark = pytest.mark.job("java")


@pytest.mark.skipif(shutil.which("keytool") is None, reason="needs Java's keytool")
def test_jks_of_keytool_is_read(tmp_path: Path) -> None:
    file = tmp_path / "node.jks"
    options = "-genkeypair -storetype JKS -keyalg EC -dname CN=node -storepass of-store -keypass of-the-key"
    subprocess.run(["keytool", "-J-XX:TieredStopAtLevel=1", *options.split(), "-keystore", file], check=True)
    stores = Certificates(TlsFiles((file,), (file,), "of-the-key", "of-store", "of-store")).current
    assert stores.key_store is not None and stores.key_store.names.subject == "CN=node"
    assert stores.trust_store is not None and stores.trust_store.subjects == ("CN=node",)
