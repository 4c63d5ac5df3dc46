"""Builds groups and committed offsets from the records of one partition of __consumer_offsets.

A record that cannot be read is logged and skipped, and so is one of an unknown kind, which a newer version may have
left. Records are taken in the order of the log: the last record of a key counts, and a tombstone separates a group of
one type from its successor of another. The records of groups go to the loader of their kind
(`group_loaders.py`).

Nearly all records are offsets, and most of these were committed again later. Parsing them is the slowest part, so only
the last record of each offset is parsed, after the whole log is read.

Offsets that were committed in a transaction count if its marker says so. Those without a marker still wait for it.
"""

import logging
from collections.abc import Iterator, Sequence
from typing import override

from ...proto.kafka_types import WireError
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.replay import LogRecord, TransactionalRecord, TransactionalReplay
from ..coordination.waiting_commits import WaitingCommits
from .committed_offsets import CommittedOffsets
from .group import Group
from .group_factory import GroupFactory
from .group_loaders import NewGroupLoader
from .records import (
    OFFSET_KEY_VERSIONS,
    OffsetKey,
    OffsetValue,
    is_known_offset_value,
    key_version,
    parse_offset_key,
    parse_offset_value,
)

logger = logging.getLogger(__name__)


class GroupReplay(TransactionalReplay):
    """After `finish`, `offsets` and `groups` have what was found."""

    def __init__(self, name: str, factory: GroupFactory, loaders: Sequence[NewGroupLoader]) -> None:
        """Begins a replay. `name` is that of the partition, for log lines."""
        self._name = name
        self._factory = factory
        self._topics = factory.topics  # as of now: a topic recreated while the log is read is another one
        self._loaders = [new_loader(factory, name) for new_loader in loaders]
        # Keys are without their version, as both versions mean the same.
        self._last_commits: dict[bytes, LogRecord] = {}
        self._waiting: WaitingCommits[bytes, TransactionalRecord] = WaitingCommits()
        self.offsets = CommittedOffsets()
        self._skipped_count = 0

    @override
    def __str__(self) -> str:
        return f"offsets={len(self.offsets)} skipped={self._skipped_count}"

    @override
    def replay(self, record: LogRecord) -> None:
        try:
            known = self._replay(record)
        except WireError as error:
            self._skip(record, str(error))
        else:
            if not known:
                self._skip(record, "of a kind or version that is not known here")

    def _skip(self, record: LogRecord, why: str) -> None:
        self._skipped_count += 1
        logger.warning("group_record_skipped partition=%s offset=%d reason=%s", self._name, record.offset, why)

    def _replay(self, record: LogRecord) -> bool:
        if key_version(record.key) in OFFSET_KEY_VERSIONS:
            return self._replay_commit(record)
        return any(loader.replay(record) for loader in self._loaders)

    def _replay_commit(self, record: LogRecord) -> bool:
        key = record.key[2:]
        if record.value is None:
            self._waiting.drop(key)
            self._last_commits.pop(key, None)
        elif not is_known_offset_value(record.value):
            return False
        elif isinstance(record, TransactionalRecord):
            self._waiting.add(record.producer_id, key, record.offset, record)
        else:
            self._waiting.drop(key)
            self._last_commits[key] = record
        return True

    @override
    def end_transaction(self, marker: TransactionMarker) -> None:
        self._last_commits.update(self._waiting.end(marker.producer_id, commits=marker.commits))

    @override
    def finish(self) -> Iterator[None]:
        """Parses the offsets, one in each step."""
        for record in self._last_commits.values():
            if (offset := self._offset_of(record)) is not None:
                self.offsets.load(*offset)
            yield
        self._last_commits.clear()
        for name in self._waiting:
            for waiting in self._waiting.of(name):
                if (offset := self._offset_of(waiting)) is not None:
                    key, value = offset
                    self.offsets.load_waiting(waiting.producer_id, key, waiting.offset, value)
                yield

    def _offset_of(self, record: LogRecord) -> tuple[OffsetKey, OffsetValue] | None:
        """Parses the record of an offset. If it cannot be read, logs that and returns None."""
        assert record.value is not None
        try:
            key, value = parse_offset_key(record.key), parse_offset_value(record.value)
        except WireError as error:
            self._skip(record, str(error))
            return None
        if value.topic_id is None:
            # An offset with its own expiry time has no topic id. It counts for the topic that has the name now.
            value = value._replace(topic_id=self._topics.id_of(key.topic))
        return key, value

    def groups(self) -> Iterator[Group]:
        """Yields all groups, one for each id. Offsets without a group get a simple one."""
        group_ids: set[str] = set()
        for loader in self._loaders:
            for group in loader.groups():
                if group.group_id not in group_ids:
                    group_ids.add(group.group_id)
                    yield group
        for group_id in self.offsets.group_ids():
            if group_id not in group_ids:
                yield self._factory.classic(group_id)
