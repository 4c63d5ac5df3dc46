"""Checks that the topic exists, and that it will keep the records where their readers look for them."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, cached_property
from typing import TYPE_CHECKING, Final

from ...client.operations.archive.schema_log import is_bound_to_offset
from ...client.operations.expiry import AgeLimit
from ...client.operations.key_placement import compaction_of, reason_not_to_write_keys
from ...client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, NewTopic
from ...proto.client_warnings.typos import meant_topic
from ...proto.errors import (
    KafkaError,
    KafkaTimeoutError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from ...proto.spelling import did_you_mean
from ...proto.suggested_command import klamm_command
from ..terminal.output import confirm, connected_admin, explained_waits, is_interactive, say
from .formats import Record

if TYPE_CHECKING:
    from ...client.producer import Producer

_TOPIC_WAIT_MS: Final = 3000


@dataclass
class RecordCheck:
    """What each record must fulfil.

    :param check_tombstone: what `check_keys` has returned
    :param keeps_timestamps: False for delayed records, which get new ones
    """

    bootstrap_servers: str | None
    topic: str
    check_tombstone: Callable[[], None] | None
    keeps_timestamps: bool
    keeps_partitions: bool

    def checked(self, record: Record | None) -> Record | None:
        """Returns the record.

        :raises ValueError, KafkaError: it must not be written
        """
        if record is None:
            return None
        key, value, _, timestamp_ms, partition = record
        keeps_timestamp = timestamp_ms is not None and self.keeps_timestamps
        if keeps_timestamp and (problem := self._age_limit.refusal(timestamp_ms, int(time.time() * 1000))):
            raise ValueError(problem)
        if self.check_tombstone is not None and key is not None and value is None:
            self.check_tombstone()
        if self.topic == SCHEMAS_TOPIC and is_bound_to_offset(key):
            raise ValueError(
                "a registry ignores a copy of its record at another offset; move schemas with `klamm schemas export` "
                "and `klamm schemas import`"
            )
        if self.keeps_partitions and partition is None:
            raise ValueError('the field "partition" is missing, which --keep-partitions needs')
        return record

    @cached_property
    def _age_limit(self) -> AgeLimit:
        return _age_limit(self.bootstrap_servers, self.topic)  # by the first record, the topic exists


def check_keys(bootstrap_servers: str | None, topic: str) -> Callable[[], None] | None:
    """Raises a `KafkaError` if keys would miss their earlier records in a compacted topic.

    If a missing permission leaves that open, it returns a function to call before each tombstone. The records are read
    now all the same, because the command's own records would later hide how the others were placed.
    """
    with connected_admin(bootstrap_servers) as admin:
        compacted = compaction_of(admin, topic)
    if compacted is False:
        return None
    from ...client.consumer import Consumer  # here, because it imports grpc

    consumer = Consumer(bootstrap_servers=bootstrap_servers, client_id="klamm-produce", auto_offset_reset="earliest")
    with explained_waits(), consumer:
        try:
            reason = reason_not_to_write_keys(consumer, topic, "--partitioner {}")
        except TopicAuthorizationFailedError:
            warning = (
                "klamm: could not check that tombstones go to the partitions of their keys. Ask for Read and "
                f"DescribeConfigs on the topic {topic!r}, or name its producers' partitioner with --partitioner"
            )
            return cache(lambda: say(warning, sys.stderr))
    if reason is None:
        return None
    if compacted:
        raise KafkaError(f"{reason}. Nothing was written")

    def refuse() -> None:
        raise KafkaError(reason)

    return refuse


def create_if_missing(bootstrap_servers: str | None, producer: Producer, topic: str, *, is_wanted: bool) -> bool:
    """Returns True if the topic was created now. If the user has not asked for that and the cluster does not create
    topics on first use, this fails at once and not only after `max_block_ms`.
    """
    with connected_admin(bootstrap_servers) as admin:
        try:
            admin.describe_topics([topic])
            return False
        except UnknownTopicOrPartitionError:
            known = admin.list_topics()
        if is_wanted or _is_confirmed_despite_typo(bootstrap_servers, topic, known):
            with suppress(TopicAlreadyExistsError):  # somebody else was quicker
                admin.create_topics([NewTopic(topic)])
            return True
    try:
        producer.partitions_for(topic, timeout_ms=_TOPIC_WAIT_MS)  # the cluster may create the topic on first use
    except KafkaTimeoutError:
        command = klamm_command("topics create", topic)
        raise UnknownTopicOrPartitionError(
            f"topic {topic!r} does not exist{did_you_mean(topic, known)}; create it with: {command}"
        ) from None
    return True


def _is_confirmed_despite_typo(bootstrap_servers: str | None, topic: str, known: Iterable[str]) -> bool:
    """Asks whether to create a topic whose name looks like a typo. Returns False if it does not look like one.

    :raises UnknownTopicOrPartitionError: nobody can be asked, because standard input is not a terminal
    :raises typer.Abort: the answer is no
    """
    meant = meant_topic(topic, known)
    if meant is None:
        return False
    missing = f"{topic!r} does not exist (did you mean {meant!r}?)"
    if not is_interactive():
        raise UnknownTopicOrPartitionError(f"topic {missing}; nothing was written. To create it, add --create-topic")
    confirm(f"Create topic {topic}", bootstrap_servers, yes=False, details=[f"Topic {missing}."])
    return True


def _age_limit(bootstrap_servers: str | None, topic: str) -> AgeLimit:
    """Writing needs no permission to see the topic's settings. Without it, this warns and sets no limit."""
    with suppress(TopicAuthorizationFailedError), connected_admin(bootstrap_servers) as admin:
        (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
        return AgeLimit(topic, {entry.name: entry.value for entry in entries})
    say(
        "klamm: could not check whether retention deletes records with these timestamps at once. That needs "
        f"DescribeConfigs on the topic {topic!r}",
        sys.stderr,
    )
    return AgeLimit(topic, {})
