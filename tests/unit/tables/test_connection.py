"""Which cluster, registry and login a connection takes from its arguments and from the environment."""

import copy
from pathlib import Path
from typing import Any

import pytest
from klamm.proto.errors import KafkaConfigurationError
from klamm.tables.connection import Connection

LOGIN = {"security_protocol": "SASL_PLAINTEXT", "sasl_plain_username": "ann", "sasl_plain_password": "given"}
OWN, OTHER = "http://localhost:1", "http://localhost:2"


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    lines = [
        f"{name}={value}" for name, value in (LOGIN | {"sasl_plain_password": "file", "registry_url": OWN}).items()
    ]
    (tmp_path / "login").write_text("\n".join(lines))
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(tmp_path / "login"))
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "localhost:7")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({}, (OWN, "file")),
        ({"registry_url": OTHER}, (OTHER, "")),
        ({"registry_url": OTHER, **LOGIN}, (OTHER, "given")),
        ({"registry_url": "http://example.com", **LOGIN}, ("http://example.com", "")),
        ({"registry_url": "http://bob:own@localhost:2", "kafka": {}}, ("http://bob:own@localhost:2", "own")),
        ({"registry_url": ""}, None),
        ({"kafka": {"bootstrap.servers": "other:9092"}}, None),
    ],
)
def test_a_password_goes_only_to_the_registry_that_it_was_given_with(arguments: Any, expected: Any) -> None:
    registry = Connection(**arguments).registry()
    assert (registry and (registry.settings.url, registry.settings.password)) == expected


def test_a_copy_keeps_what_the_environment_said(monkeypatch: pytest.MonkeyPatch) -> None:
    sent = copy.deepcopy(Connection())
    monkeypatch.delenv("KLAMM_CLIENT_CONFIG")
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "localhost:8")
    assert sent.arguments == LOGIN | {"bootstrap_servers": "localhost:7", "sasl_plain_password": "file"}


def test_contradictions_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(KafkaConfigurationError, match="bootstrap_servers"):
        Connection(kafka={}, bootstrap_servers="localhost:7")
    monkeypatch.setenv("KLAMM_REGISTRY_URL", OTHER)
    with pytest.raises(KafkaConfigurationError, match="two"):
        Connection()
