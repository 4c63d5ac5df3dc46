"""The arguments for TLS and logins: what is accepted, what is refused, and what is never shown."""

from pathlib import Path
from typing import Any

import pytest
from klamm.client.config import admin_config
from klamm.client.consume.config import consumer_config
from klamm.client.network.scram import ScramLogin
from klamm.proto.errors import KafkaConfigurationError, SaslAuthenticationFailedError

USER = {"sasl_plain_username": "ann", "sasl_plain_password": "hidden"}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"security_protocol": "TLS"}, "security_protocol: 'TLS' is not valid"),
        ({"security_protocol": "SASL_SSL"}, "requires sasl_plain_username"),
        ({"security_protocol": "SASL_SSL", "sasl_mechanism": "OAUTHBEARER"}, "requires sasl_oauth_token_provider"),
        (
            {"security_protocol": "SASL_SSL", "sasl_mechanism": "OAUTHBEARER", **USER},
            "does not use sasl_plain_username",
        ),
        ({"security_protocol": "SASL_SSL", **USER, "sasl_oauth_token_provider": "a"}, "does not use sasl_oauth_token"),
        (
            {"security_protocol": "SASL_SSL", "sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": 5},
            "an object with the method token()",
        ),
        ({"security_protocol": "SASL_SSL", **USER, "sasl_mechanism": "GSSAPI"}, "'GSSAPI' is not valid"),
        ({"ssl_cafile": "ca.pem"}, "ssl_cafile requires security_protocol='SSL'"),
        ({"security_protocol": "SSL", **USER}, "sasl_plain_username requires security_protocol='SASL_SSL'"),
        ({"sasl_mechanism": "PLAIN", **USER}, "sasl_plain_username requires security_protocol='SASL_SSL'"),
        ({"sasl_mechanism": "SCRAM-SHA-512"}, "sasl_mechanism requires security_protocol='SASL_SSL'"),
        ({"security_protocol": "SSL", "ssl_context": object()}, "pass ssl_cafile"),
        ({"security_protocol": "SSL", "ssl_keyfile": "key.pem"}, "ssl_keyfile requires ssl_certfile"),
        ({"security_protocol": "SASL_SSL", **USER, "sasl_plain_password": 5}, "sasl_plain_password: must be a string"),
    ],
)
def test_arguments_that_do_not_fit_are_refused(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        admin_config(arguments)
    assert message in str(refused.value)
    assert "hidden" not in str(refused.value)


def test_scram_is_the_default_and_the_password_is_not_shown() -> None:
    config = admin_config({"security_protocol": "SASL_SSL", **USER})
    assert config.sasl_mechanism == "SCRAM-SHA-512"
    assert "hidden" not in repr(config)


def test_the_password_may_be_in_a_file_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "client.properties"
    path.write_text("security.protocol=SASL_SSL\nsasl.username=ann\nsasl.password.file=password\n")
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(path))
    with pytest.raises(KafkaConfigurationError, match=r"sasl\.password\.file"):
        admin_config({})
    (tmp_path / "password").write_bytes(b" a=b \r\n")
    assert admin_config({}).sasl_plain_password == " a=b "


def test_arguments_may_come_from_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "client.properties"
    path.write_text(
        "# as for kcat\nbootstrap.servers=a:9092\n"
        "security.protocol=SASL_SSL\nsasl.username = ann\nsasl.password=a=b\nssl_cafile=ca\n"
    )
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(path))
    config = admin_config({})
    assert (config.security_protocol, config.sasl_plain_password, config.ssl_cafile) == ("SASL_SSL", "a=b", "ca")
    assert admin_config({"security_protocol": "SSL"}).sasl_plain_username is None  # what the program says counts
    for line in ("password=x", "hidden"):
        path.write_text(line)
        with pytest.raises(KafkaConfigurationError, match="line 1 must have the form key=value") as refused:
            admin_config({})
        assert "hidden" not in str(refused.value)
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(tmp_path / "nowhere"))
    with pytest.raises(KafkaConfigurationError, match="cannot be read"):
        admin_config({})


@pytest.mark.parametrize(
    "response",
    ["", "r=other,s=c2FsdA==,i=4096", "r={},s=!,i=4096", "r={},s=c2FsdA==,i=4095", "r={},s=c2FsdA==,i=99999999"],
)
def test_an_impostor_in_place_of_the_broker_learns_nothing(response: str) -> None:
    login = ScramLogin("SCRAM-SHA-256", "ann", "hidden")
    nonce = login.first().decode().partition("r=")[2] + "x"
    with pytest.raises(SaslAuthenticationFailedError, match="invalid answer"):
        login.last(response.format(nonce).encode())


def test_a_broker_that_does_not_know_the_user_is_noticed() -> None:
    login = ScramLogin("SCRAM-SHA-256", "ann", "hidden")
    with pytest.raises(SaslAuthenticationFailedError, match="not the broker"):
        login.check(b"v=")
    nonce = login.first().decode().partition("r=")[2]
    login.last(f"r={nonce}x,s=c2FsdA==,i=4096".encode())
    with pytest.raises(SaslAuthenticationFailedError, match="not the broker"):
        login.check(b"v=AAAA")


def test_aiokafkas_defaults_count_as_no_arguments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    defaults = {"sasl_mechanism": "PLAIN", "ssl_context": None, "loop": None, "client_id": None}
    assert admin_config(defaults) == admin_config({})
    assert consumer_config({**defaults, "max_poll_records": None}).max_poll_records == 500
    assert not admin_config({**defaults, "security_protocol": "SSL"}).logs_in
    assert admin_config({**defaults, "security_protocol": "SASL_SSL", **USER}).sasl_mechanism == "PLAIN"

    path = tmp_path / "client.properties"
    path.write_text("security.protocol=SSL")
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", str(path))
    assert admin_config(defaults).has_tls
