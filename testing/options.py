"""Reads the options for a session's clusters from pytest's configuration and from the mark `klamm`."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

from ..deploy.machine.settings import STANDS_IN_FOR_KAFKA, as_texts
from .environment import KAFKA_PLACEHOLDER, USUAL_VARIABLES

type Defaults = Literal["kafka", "klamm"]

_FASTER: Final[Mapping[str, object]] = {
    "transaction.state.log.num.partitions": 3,
    "group.share.min.record.lock.duration.ms": 1_000,
    "log.flush.interval.messages": 2**63 - 1,  # no syncs: only a power failure would show the difference
}
_DEFAULTS: Final[Mapping[str, Mapping[str, object]]] = {
    "kafka": {
        "log.retention.hours": 168,  # in hours, so that a test's own retention in any unit takes precedence
        "offsets.retention.minutes": 10_080,
        "log.cleaner.tombstone.hold.ms": 0,
        "group.share.auto.offset.reset": "latest",
        "group.share.isolation.level": "read_uncommitted",
        "group.share.delivery.count.limit": 5,
        "group.share.retry.backoff.ms": 0,
        "group.share.drop.failed.records": "true",
        STANDS_IN_FOR_KAFKA: "true",  # the SDK's workers never run on Kafka, so they replace Kafka's defaults
    },
    "klamm": {STANDS_IN_FOR_KAFKA: "false"},
}
"""A test cluster usually stands in for Kafka, so records and offsets expire after Kafka's week, no group holds
tombstones, and share groups have Kafka's start, isolation level and retries."""
_NAME: Final = re.compile(r"[A-Za-z0-9_.-]+")
_MARK_ARGUMENTS: Final = ("brokers", "controllers", "settings", "secure", "bucket", "isolated", "defaults")


def cluster_settings(defaults: Defaults = "kafka") -> dict[str, object]:
    """Returns the settings of a test cluster.

    :raises ValueError: there are no such defaults
    """
    if defaults not in _DEFAULTS:
        raise ValueError(f'the defaults of a test cluster must be "kafka" or "klamm", not {defaults!r}')
    return {**_FASTER, **_DEFAULTS[defaults]}


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """The arguments of a `Kit`. Tests with equal options can share a cluster."""

    brokers: int = 3
    controllers: int = 1
    settings: Mapping[str, str] = field(default_factory=dict)
    secure: bool = False
    bucket: bool | str = False
    isolated: bool = False
    defaults: Defaults = "kafka"

    def __post_init__(self) -> None:
        cluster_settings(self.defaults)
        for name, count in (("brokers", self.brokers), ("controllers", self.controllers)):
            if not isinstance(count, int) or count < 1:
                raise ValueError(f"the number of {name} must be at least 1, not {count!r}")

    def marked(self, arguments: tuple[Any, ...], keywords: Mapping[str, Any]) -> ClusterOptions:
        """Returns the options with those of a mark.

        :raises ValueError: the mark has others
        """
        if arguments or not keywords.keys() <= set(_MARK_ARGUMENTS):
            wrong = [*map(repr, arguments), *(f"{name}=" for name in keywords if name not in _MARK_ARGUMENTS)]
            raise ValueError(
                f"@pytest.mark.klamm takes {', '.join(f'{n}=' for n in _MARK_ARGUMENTS)}, but not {wrong[0]}"
            )
        return replace(self, **{**keywords, "settings": {**self.settings, **as_texts(keywords.get("settings", {}))}})


@dataclass(frozen=True, slots=True)
class TopicOptions:
    """A line of `klamm_topics`."""

    name: str
    partitions: int | None = None
    replicas: int | None = None
    settings: Mapping[str, str] = field(default_factory=dict)


def parse_settings(lines: Iterable[str]) -> dict[str, str]:
    """Reads `klamm_settings`.

    :raises ValueError: a line is not `name=value`
    """
    return dict(_pair(line, 'klamm_settings = ["num.partitions=3"]') for line in lines)


def parse_variables(lines: Iterable[str]) -> dict[str, str]:
    """Reads `klamm_env`, and returns a template for each variable.

    :raises ValueError: a line is not valid
    """
    example = f'klamm_env = ["KAFKA_BROKERS", "BROKER_URL=kafka://{KAFKA_PLACEHOLDER}"]'
    templates = dict(_pair(line if "=" in line else f"{line}={KAFKA_PLACEHOLDER}", example, line) for line in lines)
    # A variable that the kit sets anyway keeps its meaning.
    return {
        name: USUAL_VARIABLES.get(name, template) if template == KAFKA_PLACEHOLDER else template
        for name, template in templates.items()
    }


def parse_topics(lines: Iterable[str]) -> list[TopicOptions]:
    """Reads `klamm_topics`.

    :raises ValueError: a line is not a name, followed by any `name=value`
    """
    example = 'klamm_topics = ["invoices", "orders partitions=3 cleanup.policy=compact"]'
    topics = []
    for line in lines:
        name, *rest = line.split() or [""]
        settings = dict(_pair(word, example, line) for word in rest)
        counts = [settings.pop(key, None) for key in ("partitions", "replicas")]
        if not _NAME.fullmatch(name) or not all(count is None or count.isdecimal() for count in counts):
            raise _not_valid(line, example)
        partitions, replicas = (None if count is None else int(count) for count in counts)
        topics.append(TopicOptions(name, partitions, replicas, settings))
    return topics


def _pair(text: str, example: str, line: str | None = None) -> tuple[str, str]:
    name, sign, value = text.partition("=")
    if not sign or not _NAME.fullmatch(name.strip()):
        raise _not_valid(text if line is None else line, example)
    return name.strip(), value.strip()


def _not_valid(line: str, example: str) -> ValueError:
    return ValueError(f"{line!r} is not valid in {example.split()[0]}; write a list such as {example}")
