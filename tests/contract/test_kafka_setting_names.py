"""The list of Kafka's settings, from which docs/reference/kafka-settings.md is made, is the one in Kafka's jars."""

from __future__ import annotations

import subprocess

import pytest
from contract.kafka_tools import SERVER, KafkaTools, NoKafkaToolsError, compiled
from harness.waiting import WAIT_S
from klamm.cluster.settings.kafka_names import KAFKA_BROKER_SETTINGS, KAFKA_GROUP_SETTINGS, KAFKA_TOPIC_SETTINGS
from klamm.cluster.topic_config import TOPIC_CONFIG_KEYS, validate
from klamm.deploy.node.config import CombinedConfig
from klamm.proto.copies import COPY_OF, TOPIC_IDS
from klamm.proto.delays import BINDING, PAUSED
from klamm.proto.restores import RESTORES

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

PROGRAM = SERVER.with_name("SettingNames.java")


def test_the_names_are_kafkas_and_its_defaults_are_accepted() -> None:
    try:
        tools = KafkaTools()
        command = [*tools.java, "-cp", compiled(PROGRAM, tools.class_path), PROGRAM.stem]
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    defaults: dict[str, dict[str, str | None]] = {}
    for line in subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=True).stdout.splitlines():
        owner, name, *default = line.split(" ", 2)
        defaults.setdefault(owner, {})[name] = default[0] if default else None
    assert {owner: set(names) for owner, names in defaults.items()} == {
        "broker": KAFKA_BROKER_SETTINGS,
        "topic": KAFKA_TOPIC_SETTINGS,
        "group": KAFKA_GROUP_SETTINGS,
    }
    file = {name: default for name, default in defaults["broker"].items() if default is not None}
    del file["sasl.enabled.mechanisms"]  # Kerberos
    CombinedConfig.from_properties(file | {"node.id": "1", "controller.quorum.voters": "1@localhost:9093"})
    of_topics = {name: text for name, text in defaults["topic"].items() if text is not None}
    names = set(TOPIC_CONFIG_KEYS) - {BINDING, PAUSED, COPY_OF, TOPIC_IDS, RESTORES}  # Kafka lacks these
    assert [validate(name, of_topics[name]) for name in names] == [None] * len(names)
