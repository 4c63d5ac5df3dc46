"""A setting that is declared as a field: its key, its default, and the instance that a file gives."""

from dataclasses import dataclass

import pytest
from klamm.cluster.config_key import parse_int
from klamm.node.settings.config_errors import AlreadyReportedError, ConfigErrors
from klamm.node.settings.node_config import REQUIRED, ConfigDefinition, ConfigValues, parse_text
from klamm.node.settings.setting import build, derived_from, key_of, keys_of, same_setting, section, setting, view


@dataclass(frozen=True, slots=True)
class Retention:
    time_ms: int = setting("retention.s", 7, parse_int(minimum=1), "how long", convert=lambda seconds: seconds * 1000)


@dataclass(frozen=True, slots=True)
class Login:
    password: str | None = setting("password", None, parse_text, "a secret", is_sensitive=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    node_id: int = setting("node.id", REQUIRED, parse_int(minimum=0), "the id")
    retention: Retention = section(Retention)
    has_password: bool = derived_from(Login, default_factory=bool)
    retention_ms: int = same_setting(Retention, "time_ms")
    rack: str = setting("rack", "a", parse_text, "the rack")
    without_key: int = 3


def values_of(properties: dict[str, str]) -> ConfigValues:
    return ConfigDefinition(keys_of(Node)).resolve(properties, ConfigErrors())


def test_each_key_is_listed_once_in_the_order_of_the_fields() -> None:
    assert [key.name for key in keys_of(Node)] == ["node.id", "retention.s", "password", "rack"]


def test_the_defaults_of_the_class_are_those_of_the_file() -> None:
    assert build(Node, values_of({"node.id": "1"})) == Node(node_id=1)
    with pytest.raises(TypeError, match="node_id"):
        Node()


def test_the_key_has_the_unit_of_the_file_and_the_field_that_of_the_code() -> None:
    assert (key_of(Retention, "time_ms").default, Retention().time_ms) == (7, 7000)


def test_build_fills_settings_sections_and_computed_fields() -> None:
    node = build(Node, values_of({"node.id": "1", "retention.s": "2", "rack": "b"}), has_password=True)
    assert node == Node(node_id=1, retention=Retention(2000), has_password=True, retention_ms=2000, rack="b")


def test_a_view_fails_only_for_the_invalid_setting() -> None:
    values = values_of({"node.id": "x", "retention.s": "2"})
    given = view(Node, values)
    assert (given.rack, given.retention.time_ms) == ("a", 2000)
    with pytest.raises(AlreadyReportedError):
        _ = given.node_id
    with pytest.raises(AlreadyReportedError):
        build(Node, values)


def test_repr_hides_a_sensitive_setting() -> None:
    login = build(Login, values_of({"password": "hidden"}))
    assert login.password == "hidden"
    assert "hidden" not in repr(login)
