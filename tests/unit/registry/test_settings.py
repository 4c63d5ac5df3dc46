"""The registry's properties file."""

import re

import pytest
from harness.repository import ROOT
from klamm.node.settings.setting import keys_of
from klamm.proto.errors import KafkaConfigurationError
from klamm.registry.settings import RegistrySettings


def test_by_default_only_this_machine_can_connect() -> None:
    settings = RegistrySettings.from_properties({})
    assert [str(each) for each in settings.listeners] == ["http://127.0.0.1:8081"]
    assert (settings.monitoring.listen, settings.is_open) == (("127.0.0.1", 9405), False)


def test_the_clients_keys_have_all_their_usual_spellings_and_no_password_is_shown() -> None:
    settings = RegistrySettings.from_properties(
        {
            "kafkastore.bootstrap.servers": "a:1,b:2",
            "security_protocol": "SASL_PLAINTEXT",
            "sasl.username": "registry",
            "sasl.plain.password": "secret",
        }
    )
    names = ("bootstrap_servers", "sasl_plain_username", "sasl_plain_password")
    assert [settings.client[name] for name in names] == ["a:1,b:2", "registry", "secret"]
    assert "secret" not in repr(settings)


@pytest.mark.parametrize(
    ("properties", "message"),
    [
        ({"bootstrap.server": "a:1"}, "did you mean 'bootstrap.servers'"),
        ({"kafkastore.group.id": "x", "listeners": "a:1"}, r"(?s)unknown keys: kafkastore.group.id.*must be http://"),
        ({"schema.compatibility.level": "some"}, "must be one of NONE, BACKWARD"),
        ({"listeners": "https://a:1"}, "set ssl.keystore.location"),
        ({"ssl.client.auth": "required"}, "only for an https:// listener"),
        ({"kafkastore.bootstrap.servers": "PLAINTEXT://a:9092"}, "gRPC ports"),
        ({"bootstrap.servers": "a:1", "kafkastore.bootstrap.servers": "b:1"}, "the same setting"),
        ({"trusted.proxies": "*"}, "must be IP addresses"),
    ],
)
def test_mistakes_are_named(properties: dict[str, str], message: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=message):
        RegistrySettings.from_properties(properties)


def test_the_page_lists_every_key_with_its_default() -> None:
    page = (ROOT / "docs/reference/configuration.md").read_text()
    section = page.partition("## Schema registry")[2].partition("\n## ")[0]
    listed = dict(re.findall(r"^\| `(\S+)` \| (.*?) \|", section, re.MULTILINE))
    keys = keys_of(RegistrySettings)
    assert listed.keys() == {"bootstrap.servers", "http.listener", *(key.name for key in keys)}
    for key in keys:
        if isinstance(key.default, str | int):
            assert listed[key.name].strip("`") == (
                str(key.default).lower() if isinstance(key.default, bool) else str(key.default)
            )
