"""The client reads its login as Kafka's Java client does."""

from pathlib import Path

import pytest
from klamm.kafka_client.client_settings import ClientSettings, Login


def test_the_login_may_be_in_the_jaas_file_of_java(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "jaas").write_text(
        'KafkaServer { Module required username="broker" password="other"; };\n'
        'KafkaClient {\n  Module required\n  username=ann\n  password="a\\"};b";\n};\n'
    )
    monkeypatch.setenv("KAFKA_OPTS", f"-Xmx1g -Djava.security.auth.login.config={tmp_path}/jaas")
    settings = ClientSettings((), {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"})
    assert settings.login() == Login("PLAIN", "ann", 'a"};b')
