"""Compares docs/reference/kafka-settings.md with the definitions in Kafka's jars: names, ranges and descriptions."""

import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from contract.kafka_tools import SERVER, KafkaTools, NoKafkaToolsError, compiled
from harness.metadata_cluster import cluster_of
from harness.waiting import WAIT_S
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.cluster.group_settings import GROUP_CONFIG_KEYS
from klamm.cluster.records import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_GROUP, CONFIG_RESOURCE_TOPIC
from klamm.cluster.security.quotas import CLIENT_QUOTAS, CONNECTION_CREATION_RATE
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS, THROTTLE_RATES, TOPIC_CONFIG_KEYS, TOPIC_MARKS, validate
from klamm.controller.config import CONTROLLER_DEFINITION
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.kafka_names import KAFKA_BROKER_SETTINGS, KAFKA_GROUP_SETTINGS, KAFKA_TOPIC_SETTINGS
from klamm.node.settings.kafka_properties import TRANSLATED, from_kafka
from klamm.proto.errors import KafkaConfigurationError

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

PROGRAM = SERVER.with_name("SettingNames.java")
PAGE = Path(__file__).parents[2] / "docs/reference/kafka-settings.md"
NODE = {"node.id": "1", "log.dirs": "/none", "controller.quorum.voters": "1@localhost:9093"}
LARGEST = {"SHORT": 2**15 - 1, "INT": 2**31 - 1, "LONG": 2**63 - 1, "DOUBLE": sys.float_info.max}


class Definition(NamedTuple):
    """One line of the Java program."""

    owner: str
    name: str
    type: str
    is_internal: str
    allowed: str
    default: str | None = None

    def edge_values(self) -> list[str]:
        """Returns both ends of a range, or 0 and -1 for a number without one, or the words of a choice."""
        if self.type not in LARGEST:
            choice = re.search(r"\[(\w+(, \w+)+)\]$", self.allowed)
            return choice[1].split(", ") if choice else []
        if not self.allowed:
            return ["0", "-1"]
        lowest, _, *highest = self.allowed.strip("[]").split(",")
        return [lowest, highest[0] if highest else str(LARGEST[self.type])]


@pytest.fixture(scope="module")
def definitions() -> list[Definition]:
    try:
        tools = KafkaTools()
        command = [*tools.java, "-cp", compiled(PROGRAM, tools.class_path), PROGRAM.stem]
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    output = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=True).stdout
    return [Definition(*line.split("\t")) for line in output.splitlines()]


def remarks_of_honoured() -> dict[str, str]:
    """Returns what the page says about each setting that it calls honoured."""
    rows = re.findall(r"^\| `(\S+)` \| honoured \|(.*)\|$", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    return {name: remark.strip() for name, remark in rows}


def is_accepted(definition: Definition, value: str) -> bool:
    """Returns True if the setting itself takes the value, whatever other settings would have to say about it."""
    name = definition.name
    if definition.owner == "broker" and name in TRANSLATED:
        try:
            translated = from_kafka({name: value}, frozenset({"broker", "controller"})).properties
        except KafkaConfigurationError:
            return False
        precise = translated.keys() & CLUSTER_CONFIG_KEYS.keys()
        return all(CLUSTER_CONFIG_KEYS[each].check(translated[each]) is None for each in precise)
    of_nodes = (CLUSTER_CONFIG_KEYS, BROKER_DEFINITION.keys, CONTROLLER_DEFINITION.keys)
    of_others = {"topic": (TOPIC_CONFIG_KEYS,), "group": (GROUP_CONFIG_KEYS,)}
    tables: Sequence[Mapping[str, Any]] = of_others.get(definition.owner, of_nodes)
    keys = [table[name] for table in tables if name in table]
    assert keys, name
    try:
        for key in keys:
            key.parse(value)
    except ValueError:
        return False
    return True


def test_kafkas_ranges_are_accepted_or_the_page_says_why_not(definitions: list[Definition]) -> None:
    remarks = remarks_of_honoured()
    honoured = [each for each in definitions if each.name in remarks or each.owner == "throttle"]
    narrower = {each.name for each in honoured for value in each.edge_values() if not is_accepted(each, value)}
    assert narrower == {name for name, remark in remarks.items() if remark.startswith(("not ", "at least", "at most"))}


def test_the_quotas_are_kafkas(definitions: list[Definition]) -> None:
    names = {each.name for each in definitions if each.owner == "quota"}
    assert names == CLIENT_QUOTAS | {CONNECTION_CREATION_RATE}
    assert {each.name for each in definitions if each.owner == "throttle"} == THROTTLE_RATES


@pytest.mark.parametrize(
    ("owner", "kind", "resource"),
    [
        ("broker", CONFIG_RESOURCE_BROKER, "1"),
        ("topic", CONFIG_RESOURCE_TOPIC, "a"),
        ("group", CONFIG_RESOURCE_GROUP, "g"),
    ],
)
def test_honoured_settings_are_described_as_in_kafka(
    definitions: list[Definition], owner: str, kind: int, resource: str
) -> None:
    config = CombinedConfig.from_properties(NODE).broker
    describer = ConfigDescriber(
        config.node_id, BROKER_DEFINITION, config.properties, written=config.written, session_timeout_ms=lambda: 2_000
    )
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    described = {each.name: each for each in describer.describe(cluster.image, kind, resource).configs}
    honoured = remarks_of_honoured()
    public = [
        each for each in definitions if each.owner == owner and each.name in honoured and each.is_internal == "false"
    ]
    assert [each.name for each in public if each.name not in described] == []
    assert [each.name for each in public if each.default is not None and described[each.name].value is None] == []
    assert [each.name for each in public if (each.type == "PASSWORD") != described[each.name].is_sensitive] == []


def test_the_names_are_kafkas_and_its_defaults_are_accepted(definitions: list[Definition]) -> None:
    defaults = {
        owner: {each.name: each.default for each in definitions if each.owner == owner}
        for owner in ("broker", "topic", "group")
    }
    assert {owner: set(names) for owner, names in defaults.items()} == {
        "broker": KAFKA_BROKER_SETTINGS,
        "topic": KAFKA_TOPIC_SETTINGS,
        "group": KAFKA_GROUP_SETTINGS,
    }
    file = {name: default for name, default in defaults["broker"].items() if default is not None}
    del file["sasl.enabled.mechanisms"]  # Kerberos
    CombinedConfig.from_properties(file | {"node.id": "1", "controller.quorum.voters": "1@localhost:9093"})
    of_topics = {name: text for name, text in defaults["topic"].items() if text is not None}
    names = set(TOPIC_CONFIG_KEYS) - TOPIC_MARKS  # Kafka lacks these
    assert [validate(name, of_topics[name]) for name in names] == [None] * len(names)
