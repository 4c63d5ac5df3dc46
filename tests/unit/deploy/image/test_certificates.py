"""Containers make the certificates of nodes by themselves: one authority that lasts, and a key for each node."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.kubernetes_api import KubernetesApi
from klamm.deploy.image.certificates import KubernetesSecret, main
from klamm.transport.tls.pem import read_certificates

SHARED = ("--cluster=orders", "--controllers=0,1,2")


@pytest.fixture
def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[KubernetesApi]:
    with KubernetesApi("127.0.0.1", "authority", tmp_path / "account").run() as running:
        for name, value in running.environment.items():
            monkeypatch.setenv(name, value)
        yield running


def start_pod(api: KubernetesApi, folder: Path, *arguments: str) -> int:
    folder.mkdir()
    options = (f"--folder={folder}", "--secret=authority", "--service=nodes", f"--account={api.account}")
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


def test_a_pod_that_comes_later_gets_a_certificate_of_the_same_authority(api: KubernetesApi, tmp_path: Path) -> None:
    also = ("--also=0@first.example.org", "--also=3@192.0.2.3")
    assert start_pod(api, tmp_path / "first", *also, "events-0") == 0
    stored = api.secret
    assert start_pod(api, tmp_path / "later", *also, "events-3") == 0
    assert api.secret is stored
    assert list(stored["data"]) == ["ca-key.pem"], "the key of a node never leaves its pod"
    assert (tmp_path / "first" / "ca.pem").read_bytes() == (tmp_path / "later" / "ca.pem").read_bytes()
    assert names_in(tmp_path / "later") == {
        *("events-3.nodes", "events-3.nodes.default.svc", "192.0.2.3"),
        "klamm://orders/broker/3",
    }


def test_of_pods_that_start_together_all_take_the_authority_of_the_fastest(api: KubernetesApi) -> None:
    def make_slowly() -> bytes:
        assert api.update(api.secret | {"data": {"key": base64.b64encode(b"fast").decode()}})
        return b"slow"

    assert KubernetesSecret("authority", api.environment, api.account).set_default("key", make_slowly) == b"fast"


def test_a_pod_that_may_not_use_the_secret_ends_without_a_certificate(
    api: KubernetesApi, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (api.account / "token").write_text("another")
    assert start_pod(api, tmp_path / "pod", "events-0") == 1
    assert "secrets/authority with 403" in capsys.readouterr().err
    assert not list((tmp_path / "pod").iterdir())
