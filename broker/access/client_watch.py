"""Looks for the mistakes of one client that a broker can see at no cost to produces and fetches.

It is called for errors, for the creation of topics and producers, for commits, for heartbeats of streams groups, and
for a sample of the requests without acks=all. Mistakes that show only in a sequence of requests to several brokers are
left to the test kit.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from ...cluster.image import MetadataImage
from ...proto.client_warnings.catalog import RECORD_ERRORS, WarningKind
from ...proto.client_warnings.libraries import KIT_CLIENT_PREFIX, divides_batches, recognize, without_serial_number
from ...proto.client_warnings.typos import meant_topic
from ...proto.command_pb2 import CreatableTopic, CreatedTopic
from ...proto.errors import ErrorCode
from .client_warnings import NAME_LENGTH_MAX, ClientWarnings

if TYPE_CHECKING:
    from ..groups.group_request import OffsetCommitRequest
    from ..groups.streams.request import UnevenMerge
    from ..replication.partition_request import ProduceOutcome

PRODUCERS_PER_MINUTE_MAX: Final = 100
"""The limit for one client id on one host."""
SINGLE_COMMITS_MAX: Final = 100
_SINGLE_COMMITS_MS: Final = 10_000
"""A consumer that commits each record less often than this allows does no harm."""
_BROKERS_MIN: Final = 3
_NEW_NAMES_MAX: Final = 2
_COMPARED_TOPICS_MAX: Final = 2000
"""Together they bound the time of one search for typing errors to a few milliseconds."""
_VIEWERS: Final = frozenset({"klamm-cli", "klamm-console", "klamm-consume", "klamm-migrate", "klamm-restore"})
"""They only show or copy what is in a log, and process nothing."""


class ClientWatch:
    """Cheap to make. What must be remembered between requests is in `ClientWarnings`."""

    __slots__ = ("_client_id", "_host", "_image", "_library", "_warnings")

    def __init__(
        self, warnings: ClientWarnings, image: Callable[[], MetadataImage], client_id: str, library: str, host: str
    ) -> None:
        self._warnings = warnings
        self._image = image
        self._client_id = client_id[:NAME_LENGTH_MAX]
        self._library = library
        self._host = host

    def _warn(self, kind: WarningKind, **facts: Any) -> None:
        if not self._client_id.startswith(KIT_CLIENT_PREFIX):
            self._warnings.add(kind, self._client_id, self._library, self._host, facts)

    def sent_old_version(self, api: str, version: int, oldest: int) -> None:
        self._warn(WarningKind.OLD_CLIENT, api=api, version=version, oldest=oldest)

    # --- producers -------------------------------------------------------------------------------------------

    def produced(self, topic: str, outcome: ProduceOutcome) -> None:
        """Needs to be called only for batches with an error."""
        if outcome.error not in RECORD_ERRORS:
            return
        if not (outcome.is_divisible and divides_batches(recognize(self._library, self._client_id))):
            self._warn(WarningKind.REFUSED_RECORDS, topic=topic[:NAME_LENGTH_MAX], error=outcome.error.name)

    def wrote_without_all_acks(self, topic: str, acks: int) -> None:
        topic_image = self._image().topics.get(topic)
        if acks in (0, 1) and topic_image is not None and len(topic_image.partitions[0].replicas) > 1:
            self._warn(WarningKind.WEAK_ACKS, topic=topic, acks=acks)

    def got_producer_id(self) -> None:
        """Notes a new idempotent producer without transactions, and warns if the client starts too many."""
        key = WarningKind.PRODUCER_PER_RECORD, without_serial_number(self._client_id), self._host
        if self._warnings.completes_series(key, PRODUCERS_PER_MINUTE_MAX, 60_000):
            self._warn(WarningKind.PRODUCER_PER_RECORD, count=PRODUCERS_PER_MINUTE_MAX)

    # --- consumers -------------------------------------------------------------------------------------------

    def read_uncommitted(self, topic: str) -> None:
        """Notes that the client got records of a partition that has aborted transactions."""
        if self._client_id not in _VIEWERS:
            self._warn(WarningKind.ABORTED_RECORDS_READ, topic=topic)

    def committed(self, request: OffsetCommitRequest, errors: Sequence[ErrorCode]) -> None:
        if not errors or any(errors):
            return
        first = request.offsets[0]
        group = request.group_id[:NAME_LENGTH_MAX]
        series = hash((self._client_id, self._host, group, request.member_id))
        # Libraries commit either the partition of the record, or all that they have.
        partitions = series, first.topic, first.partition, len(request.offsets)
        advance = self._warnings.advance_of(partitions, sum([offset.offset for offset in request.offsets]))
        if advance != 1:
            self._warnings.end_series(series)
        elif self._warnings.completes_series(series, SINGLE_COMMITS_MAX, _SINGLE_COMMITS_MS):
            self._warn(WarningKind.COMMIT_PER_RECORD, group=group, count=SINGLE_COMMITS_MAX)

    def let_locks_expire(self, group: str, topic: str, lock_ms: int) -> None:
        """Notes that locks of a share group's member have expired while the member was connected."""
        self._warn(WarningKind.EXPIRED_LOCKS, group=group[:NAME_LENGTH_MAX], topic=topic, lock_ms=lock_ms)

    def merged_unevenly(self, group: str, merge: UnevenMerge) -> None:
        """Notes a heartbeat in a streams group that has tasks for which one input has no partition."""
        self._warn(
            WarningKind.UNEVEN_MERGE,
            group=group[:NAME_LENGTH_MAX],
            topic=merge.wide_topic,
            other_topic=merge.narrow_topic,
            read=merge.narrow_count,
            partitions=merge.wide_count,
        )

    # --- topics ----------------------------------------------------------------------------------------------

    def creates_by_use(self, names: Iterable[str]) -> None:
        """Notes that missing topics are about to be created because the client has asked for them."""
        for name in islice(names, _NEW_NAMES_MAX):
            meant = meant_topic(name, islice(self._image().topics, _COMPARED_TOPICS_MAX))
            if meant is not None:
                self._warn(WarningKind.MISTYPED_TOPIC, topic=name, other_topic=meant)

    def created(self, asked: Iterable[CreatableTopic], created: Iterable[CreatedTopic]) -> None:
        single = {topic.name for topic in asked if topic.replication_factor == 1}
        name = next((topic.name for topic in created if topic.name in single and not topic.error_code), None)
        if name is not None:
            brokers = self._image().node_count
            if brokers >= _BROKERS_MIN:
                self._warn(WarningKind.SINGLE_REPLICA, topic=name, brokers=brokers)
