"""The topics that wurstmeister's and Debezium's images create at each start: NAME:PARTITIONS:REPLICAS[:POLICY],..."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from ...proto.errors import KafkaConfigurationError

_FORM: Final = re.compile(r"([\w.-]+):([0-9]{1,6}):([0-9]{1,3})(?::([a-z,]*))?", re.ASCII)


class FirstTopic(NamedTuple):
    """A topic that is created unless it exists."""

    name: str
    partitions: int
    replicas: int
    cleanup_policy: str = ""


def take_first_topics(settings: dict[str, str], environment: Mapping[str, str]) -> tuple[FirstTopic, ...]:
    """Reads CREATE_TOPICS, and takes KAFKA_CREATE_TOPICS out of the settings.

    Without ZooKeeper settings, KAFKA_CREATE_TOPICS is a leftover: only wurstmeister's image reads it, and that image
    needs ZooKeeper.

    :raises KafkaConfigurationError: one has another form
    """
    variable = "CREATE_TOPICS"
    text = environment.get("CREATE_TOPICS", "")
    separator = ","
    if "zookeeper.connect" in settings and "create.topics" in settings:
        variable = "KAFKA_CREATE_TOPICS"
        text = settings.pop("create.topics")
        separator = settings.pop("create.topics.separator", separator).replace("$'\n'", "\n")
    topics = []
    for part in re.findall(rf"[^\s\"'{re.escape(separator)}]+", text):
        if (topic := _FORM.fullmatch(part)) is None:
            raise KafkaConfigurationError(f"{variable}: {part!r} must have the form NAME:PARTITIONS:REPLICAS[:POLICY]")
        topics.append(FirstTopic(topic[1], int(topic[2]), int(topic[3]), topic[4] or ""))
    return tuple(topics)
