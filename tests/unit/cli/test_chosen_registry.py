"""Which registry a command talks to, and which of them gets a password."""

from pathlib import Path
from typing import Any

import pytest
from harness.klamm_command import run_klamm
from klamm.cli import status
from klamm.cli.chosen_registry import registry_settings
from klamm.operations.status.cluster_status import ClusterStatus, NodeStatus
from klamm.schemas.registry_client import RegistryClient

OWN, OTHER = "https://own:8081", "https://other:8081"


@pytest.fixture(autouse=True)
def asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, str]]:
    """The URL and the password of each request."""
    made: list[tuple[str, str]] = []

    def request(client: RegistryClient, *_: object, **__: object) -> Any:
        made.append((client.name.removeprefix("the registry at "), client.settings.password))
        return []

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KLAMM_PROFILE_FOLDER", str(tmp_path / "profiles"))
    monkeypatch.setattr(RegistryClient, "request", request)
    monkeypatch.setattr("klamm.schemas.registry_client._tls_context", lambda _: None)
    for name, url in (("own", OWN), ("plain", "http://own:8081"), ("near", "http://localhost:1")):
        assert klamm(f"profile create {name} --bootstrap-servers a:1 --user ann --registry-url {url}")[0] == 0
    return made


def klamm(command: str, **environment: str) -> tuple[int, str]:
    done = run_klamm(*command.split(), answer="secret\n", environment=environment, is_known=True)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("options", "environment", "wanted"),
    [
        ("--profile own", {"KLAMM_REGISTRY_URL": OTHER}, (OWN, "secret")),
        ("", {"KLAMM_PROFILE": "own", "KLAMM_REGISTRY_URL": OWN}, (OWN, "secret")),
        (f"--registry-url {OWN}/", {"KLAMM_PROFILE": "own"}, (OWN, "secret")),
        (f"--profile own --registry-url {OTHER}", {}, (OTHER, "")),
        (f"--profile own --registry-url {OWN},{OTHER}", {}, (f"{OWN},{OTHER}", "")),
        (f"--registry-url {OTHER}", {"KLAMM_PROFILE": "own", "KLAMM_BOOTSTRAP_SERVERS": "b:1"}, (OTHER, "")),
        ("--profile plain", {}, ("http://own:8081", "")),
        ("--profile near", {}, ("http://localhost:1", "secret")),
        ("", {"KLAMM_REGISTRY_URL": "https://key:a%2Fb@other:8081"}, (OTHER, "a/b")),
        ("--registry-url http://key:secret@other:8081", {}, ("http://other:8081", "")),
    ],
)
def test_a_password_goes_only_to_its_own_registry(
    options: str, environment: dict[str, str], wanted: tuple[str, str], asked: list[tuple[str, str]]
) -> None:
    assert klamm(f"schemas list {options}", **environment)[0] == 0
    assert asked == [wanted]


@pytest.mark.parametrize(
    ("command", "environment", "message"),
    [
        ("schemas list", {}, "no schema registry is known"),
        ("schemas list", {"KLAMM_PROFILE": "own", "KLAMM_REGISTRY_URL": OTHER}, "not clear which registry"),
        ("consume t", {"KLAMM_PROFILE": "own", "KLAMM_REGISTRY_URL": OTHER}, "not clear which registry"),
        ("schemas list", {"KLAMM_PROFILE": "own", "KLAMM_BOOTSTRAP_SERVERS": "b:1"}, "not clear which cluster"),
        (
            "schemas verify t --bootstrap-servers c:1",
            {"KLAMM_BOOTSTRAP_SERVERS": "b:1", "KLAMM_REGISTRY_URL": OTHER},
            "no schema registry is known",
        ),
        ("schemas list --registry-url ann:secret@own", {}, "must look like"),
        ("profile create new --bootstrap-servers a:1 --registry-url own", {}, "must look like"),
    ],
)
def test_nothing_is_guessed(command: str, environment: dict[str, str], message: str, asked: list[object]) -> None:
    code, said = klamm(command, **environment)
    assert code and message in said and "secret" not in said and not asked


@pytest.mark.parametrize(("url", "is_own"), [(None, True), (OWN, True), (OTHER, False), (f"{OWN},{OTHER}", False)])
def test_only_the_registry_of_the_profile_may_get_the_passwords_of_visitors(
    url: str | None, is_own: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", "")  # choosing a profile sets it
    settings = registry_settings(url, None, "own")
    assert settings is not None and settings.has_cluster_users is is_own


@pytest.mark.parametrize(
    ("statuses", "code", "message"),
    [
        ({"/readyz": 200}, 0, "The cluster is healthy."),
        ({"/readyz": 503}, 1, f"not healthy: [critical] the registry at {OWN} has failed"),
        ({"/readyz": 404, "/subjects?limit=1": 200}, 0, "The cluster is healthy."),
        ({"/readyz": 401, "/subjects?limit=1": 500}, 1, f"not healthy: [critical] the registry at {OWN} has failed"),
    ],
)
def test_the_status_asks_the_registry_of_a_profile(
    statuses: dict[str, int], code: int, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    broker = NodeStatus("broker-1", "broker", 1, None, "a:1", None, None, "running", fenced=False)
    healthy = ClusterStatus("id", "a:1", 1, "controller-1", (broker,), ())
    monkeypatch.setattr(status, "_remote", lambda _: lambda: healthy)
    monkeypatch.setattr(RegistryClient, "_exchange", lambda _, url, method, path, body: (statuses[path], "", b"{}"))
    found, said = klamm("status --profile own")
    assert found == code and message in said, said
