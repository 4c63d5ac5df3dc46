"""The image's command `config` shows no secret."""

import signal

import pytest
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.image.__main__ import main
from klamm.deploy.image.environment import node_settings
from klamm.deploy.image.shown_settings import without_secrets
from klamm.node.settings.setting import keys_of


@pytest.mark.hole("29-printed-password")
def test_the_command_hides_a_password(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setenv("KAFKA_SSL_KEY_PASSWORD", "open-sesame")
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "7")
    assert main(["config"]) == 0
    shown = capsys.readouterr().out
    assert "open-sesame" not in shown
    assert {"ssl.key.password=[hidden]", "num.partitions=7"} <= set(shown.splitlines())


def test_every_sensitive_setting_is_hidden_also_for_one_listener_and_over_several_lines() -> None:
    names = {key.name for config in (BrokerConfig, ControllerConfig) for key in keys_of(config) if key.is_sensitive}
    assert "ssl.keystore.key" in names
    for name in (*names, *(f"listener.name.outside.{name}" for name in names)):
        shown = without_secrets(f"before=ends with \\\\\n{name}=first\\\nsecond=line\nafter=1\n")
        assert shown == f"before=ends with \\\\\n{name}=[hidden]\nafter=1\n"


def test_a_private_key_is_hidden_under_any_name() -> None:
    assert without_secrets("ssl.keystore.kye=-----BEGIN PRIVATE KEY-----\\\nAAAA\n") == "ssl.keystore.kye=[hidden]\n"


@pytest.mark.parametrize(
    "line",
    [
        'username="ann" password="sesame";',  # of JAAS, after a line that lacks its backslash
        'user_ann="sesame";',
        "config.providers.vault.param.token=sesame",
        "sasl.oauthbearer.jwks.endpoint.url=https://ann:sesame@example.org/keys",
    ],
)
def test_secrets_outside_of_sensitive_settings_are_hidden(line: str) -> None:
    assert "sesame" not in without_secrets(node_settings({}, mounted=line).text)
