"""Checks that the topic exists, accepts the records, and will keep them where their readers look for them."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Final

from ...base.spelling import did_you_mean
from ...base.suggested_command import klamm_command
from ...client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, NewTopic
from ...operations.archive.schema_log import is_bound_to_offset
from ...operations.key_placement import compaction_of, reason_not_to_write_keys
from ...proto.client_warnings.typos import meant_topic
from ...proto.errors import (
    KafkaError,
    KafkaTimeoutError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
)
from ..terminal.output import confirm, connected_admin, explained_waits, is_interactive, say
from .formats import Record
from .sending import Destination

if TYPE_CHECKING:
    from ...client.producer import Producer
    from ...operations.topic_limits import TopicLimits

_TOPIC_WAIT_MS: Final = 3000


@dataclass
class RecordCheck:
    """What each record must fulfil.

    :param check_tombstone: what `check_keys` has returned
    :param compression: the producer's, because the topic's size limit applies after it
    """

    bootstrap_servers: str | None
    destination: Destination
    check_tombstone: Callable[[], None] | None
    compression: str | None
    _lacks_permission: bool = field(default=False, init=False)  # True until the user has been told

    def checked(self, records: Iterable[Record | None]) -> Iterator[Record | None]:
        """Yields the records. The topic must exist by now.

        :raises ValueError, KafkaError: when the iteration reaches a record that must not be written
        """
        limits = self._read_limits()
        destination = self.destination
        checks_all = destination.headers or destination.keeps_partitions or destination.topic == SCHEMAS_TOPIC
        bytes_max = -1 if checks_all else limits.safe_bytes_max
        for record in records:
            if record is not None:
                key, value, headers, timestamp_ms, _ = record
                # Most records are small and plain, and the whole check would take about as long as sending them.
                if (
                    value is None
                    or headers
                    or timestamp_ms is not None
                    or (key is None and limits.needs_key)
                    or len(value) + len(key or b"") > bytes_max
                ):
                    self._check(record, limits)
            yield record

    def _check(self, record: Record, limits: TopicLimits) -> None:
        key, value, headers, timestamp_ms, partition = record
        destination = self.destination
        if destination.is_delayed:
            timestamp_ms = None  # it gets a new one
        if refusal := limits.refusal_of(value, key, (*headers, *destination.headers), timestamp_ms):
            raise ValueError(str(refusal))
        if timestamp_ms is not None:
            self._check_age(timestamp_ms, limits)
        if self.check_tombstone is not None and key is not None and value is None:
            self.check_tombstone()
        if destination.topic == SCHEMAS_TOPIC and is_bound_to_offset(key):
            raise ValueError(
                "a registry ignores a copy of its record at another offset; move schemas with `klamm schemas export` "
                "and `klamm schemas import`"
            )
        if destination.keeps_partitions and partition is None:
            raise ValueError('the field "partition" is missing, which --keep-partitions needs')

    def _check_age(self, timestamp_ms: int, limits: TopicLimits) -> None:
        """Brokers accept a record that is too old. So unlike the other checks, this one warns if it cannot be made."""
        if expired := limits.expiry_of((timestamp_ms,)):
            raise expired[1]
        if self._lacks_permission:
            self._lacks_permission = False
            say(
                "klamm: could not check whether retention deletes records with these timestamps at once. That needs "
                f"DescribeConfigs on the topic {self.destination.topic!r}",
                sys.stderr,
            )

    def _read_limits(self) -> TopicLimits:
        """Writing needs no permission to see the topic's settings. Without them, only the brokers check records."""
        from ...operations.topic_limits import TopicLimits  # its codec would slow down `klamm --help`

        topic = self.destination.topic
        settings = {}
        try:
            with connected_admin(self.bootstrap_servers) as admin:
                (entries,) = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
            settings = {entry.name: entry.value for entry in entries}
        except TopicAuthorizationFailedError:
            self._lacks_permission = True
        except UnknownTopicOrPartitionError:
            pass  # it is too new for this broker, or it is missing for delayed records, which the producer explains
        return TopicLimits(topic, settings, None, self.compression, lambda: int(time.time() * 1000))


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
