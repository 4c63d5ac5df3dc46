"""Values from files, directories and variables, as Kafka's config providers give them."""

from pathlib import Path

import pytest
from harness.samples import sample
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.config_errors import ConfigErrors
from klamm.node.settings.node_config import parse_properties
from klamm.node.settings.providers import with_provided_values
from klamm.proto.errors import KafkaConfigurationError

PACKAGE = "org.apache.kafka.common.config.provider"
PROVIDERS = {
    "config.providers": "file, dir,env,vault",
    "config.providers.file.class": f"{PACKAGE}.FileConfigProvider",
    "config.providers.dir.class": f"{PACKAGE}.DirectoryConfigProvider",
    "config.providers.env.class": f"{PACKAGE}.EnvVarConfigProvider",
    "config.providers.vault.class": "com.example.Vault",
}


@pytest.fixture
def secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "all.properties").write_text("key: a\\\\b\n")
    (tmp_path / "password").write_text("c\\d\n")
    monkeypatch.setenv("RACK", "east")
    return tmp_path


def provided(value: str, **parameters: str) -> str:
    errors = ConfigErrors()
    more = {f"config.providers.{name.replace('_', '.')}": text for name, text in parameters.items()}
    found = with_provided_values(PROVIDERS | more | {"a": value}, errors)
    errors.check()
    assert list(found) == ["a"]
    return found["a"]


def test_each_provider_gives_its_value(secrets: Path) -> None:
    assert provided(f"${{file:{secrets}/all.properties:key}}") == "a\\b"
    assert provided(f"${{dir:{secrets}:password}}", dir_param_allowed_paths=f"/other,{secrets}") == "c\\d"
    assert provided("${env:RACK}-${env::RACK}/${1}", env_param_allowlist_pattern="R.*") == "east-east/${1}"


@pytest.mark.parametrize(
    ("value", "parameters", "message"),
    [
        ("${file:FOLDER/all.properties:other}", {}, "a: there is no value for"),
        ("${dir:FOLDER:missing}", {}, "a: cannot read"),
        ("${dir:FOLDER/inner:../password}", {}, "a: there is no value for"),
        ("${dir:FOLDER:password}", {"dir_param_allowed_paths": "/other"}, "allowed.paths"),
        ("${env:RACK}", {"env_param_allowlist_pattern": "KAFKA_.*"}, "does not allow RACK"),
        ("${env:NO_SUCH_VARIABLE}", {}, "a: there is no value for"),
        ("${vault:path:key}", {}, "config.providers.vault.class must be one of"),
    ],
)
def test_a_placeholder_never_stays_as_a_password(
    secrets: Path, value: str, parameters: dict[str, str], message: str
) -> None:
    with pytest.raises(KafkaConfigurationError, match=message):
        provided(value.replace("FOLDER", str(secrets)), **parameters)


@pytest.mark.usefixtures("secrets")
def test_a_node_reads_its_settings_through_them() -> None:
    file = {"node.id": "1", "log.dirs": "/a", "controller.quorum.voters": "1@localhost:1", "broker.rack": "${env:RACK}"}
    assert CombinedConfig.from_properties(file | PROVIDERS).broker.rack == "east"
    without = CombinedConfig.from_properties(file)
    assert without.broker.rack == "${env:RACK}"
    assert ["config.providers lacks" in remark for remark in without.remarks] == [True]


def test_the_sample_of_the_documentation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "secrets.properties").write_text("store=one\n")
    (tmp_path / "key-password").write_text("two\n")
    monkeypatch.setenv("ZONE", "east")
    text, errors = sample("config-providers", {"/etc/kafka": tmp_path, "/run/secrets": tmp_path}), ConfigErrors()
    found = with_provided_values(parse_properties(text), errors)
    errors.check()
    assert found == {"ssl.keystore.password": "one", "ssl.key.password": "two", "broker.rack": "east"}


@pytest.mark.parametrize(
    ("value", "lacks_line"),
    [
        ("${env:EMPTY}", True),
        ("${dir:FOLDER:blank}", True),
        ("${file:FOLDER/empty:name}", True),
        ("", True),
        ("none", False),
    ],
)
def test_only_the_value_none_turns_acls_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, value: str, lacks_line: bool
) -> None:
    monkeypatch.setenv("EMPTY", "")
    (tmp_path / "blank").write_text("\n")
    (tmp_path / "empty").write_text("name=\n")
    file = {"node.id": "1", "log.dirs": "/a", "controller.quorum.voters": "1@localhost:1"}
    file["authorizer.class.name"] = value.replace("FOLDER", str(tmp_path))
    config = CombinedConfig.from_properties(file | PROVIDERS)
    assert config.broker.authorization.lacks_line == lacks_line
    assert config.controller.authorization.lacks_line == lacks_line
    assert not config.broker.authorization.enabled
