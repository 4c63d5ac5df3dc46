"""Containers make the certificates of nodes by themselves: one authority that lasts, and a key for each node."""

import base64
import os
from pathlib import Path

import pytest
from harness.stored_object import StoredObject
from klamm.deploy.image import certificates
from klamm.deploy.image.certificates import main
from klamm.transport.tls.pem import read_certificates

SHARED = ("--cluster=orders", "--controllers=0,1,2")


@pytest.fixture
def secret(monkeypatch: pytest.MonkeyPatch) -> StoredObject:
    stored = StoredObject("authority")
    monkeypatch.setattr(certificates, "KubernetesObject", lambda *_: stored)
    return stored


def start_pod(folder: Path, *arguments: str) -> int:
    folder.mkdir()
    options = (f"--folder={folder}", "--secret=authority", "--service=nodes", "--bootstrap-service=events")
    return main(["pod", *SHARED, *options, *arguments])


def names_in(folder: Path) -> set[str]:
    ((names, _, _),) = read_certificates((folder / "node.pem").read_bytes())
    return {*names.dns, *names.ips, *names.uris}


def test_each_volume_gets_the_key_of_its_node_alone_and_the_authority_stays(tmp_path: Path) -> None:
    for name in ("authority", "2", "3"):
        (tmp_path / name).mkdir()
    command = ["volumes", *SHARED, f"--folder={tmp_path}", f"--owner={os.getuid()}", "2@two"]
    assert main(command) == 0
    trusted = (tmp_path / "2" / "ca.pem").read_bytes()
    assert main([*command, "3@three"]) == 0
    assert names_in(tmp_path / "2") == {"two", "klamm://orders/broker/2", "klamm://orders/controller/2"}
    assert names_in(tmp_path / "3") == {"three", "klamm://orders/broker/3"}
    for folder in (tmp_path / "2", tmp_path / "3"):
        assert {path.name: path.read_text().count("BEGIN PRIVATE") for path in folder.iterdir()} == {
            "ca.pem": 0,
            "node.pem": 1,
        }
        assert (folder / "ca.pem").read_bytes() == trusted
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*.pem")} == {0o600}


def test_a_pod_that_comes_later_gets_a_certificate_of_the_same_authority(secret: StoredObject, tmp_path: Path) -> None:
    also = ("--also=0@first.example.org", "--also=3@192.0.2.3")
    assert start_pod(tmp_path / "first", *also, "events-0") == 0
    stored = secret.read()
    assert start_pod(tmp_path / "later", *also, "events-3") == 0
    assert secret.read() == stored
    assert list(stored) == ["ca-key.pem", "ca.pem"], "the key of a node never leaves its pod"
    assert base64.b64decode(stored["ca.pem"]) == (tmp_path / "first" / "ca.pem").read_bytes()
    assert (tmp_path / "first" / "ca.pem").read_bytes() == (tmp_path / "later" / "ca.pem").read_bytes()
    assert names_in(tmp_path / "later") == {
        *("events-3.nodes", "events-3.nodes.default", "events-3.nodes.default.svc"),
        *("events-3.nodes.default.svc.cluster.local", "192.0.2.3"),
        *("events", "events.default", "events.default.svc", "events.default.svc.cluster.local"),
        "klamm://orders/broker/3",
    }


def test_of_pods_that_start_together_all_take_the_authority_of_the_fastest(
    secret: StoredObject, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert start_pod(tmp_path / "fast", "events-0") == 0
    reads_before_it_was_stored: list[dict[str, str]] = [{}]
    reads = iter(reads_before_it_was_stored)
    monkeypatch.setattr(secret, "read", lambda: next(reads, secret.data))
    assert start_pod(tmp_path / "slow", "events-1") == 0
    assert (tmp_path / "fast" / "ca.pem").read_bytes() == (tmp_path / "slow" / "ca.pem").read_bytes()


def test_a_node_gets_only_its_own_files_of_a_secret_and_keeps_them_if_one_goes_missing(tmp_path: Path) -> None:
    folder = tmp_path / "node"
    folder.mkdir()
    command = ["copy", str(tmp_path), str(folder), "events-1"]
    for version in ("first", "renewed"):
        for name in ("ca", "events-0", "events-1"):
            (tmp_path / f"{name}.pem").write_text(f"{version} {name}")
        assert main(command) == 0
    (tmp_path / "ca.pem").write_text("another ca")
    (tmp_path / "events-1.pem").unlink()
    assert main(command) == 1
    files = {path.name: path.read_text() for path in folder.iterdir()}
    assert files == {"ca.pem": "renewed ca", "node.pem": "renewed events-1"}


def test_a_pod_that_cannot_read_the_secret_ends_without_a_certificate(
    secret: StoredObject, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    secret.is_reachable = False
    assert start_pod(tmp_path / "pod", "events-0") == 1
    assert "API server" in capsys.readouterr().err
    assert not list((tmp_path / "pod").iterdir())
