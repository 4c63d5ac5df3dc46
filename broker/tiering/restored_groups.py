"""Decides what a restore from a bucket changes in a partition of __consumer_offsets (rule 51). Pure.

Groups lose their members, so that no client of the lost cluster can commit without joining again. Offsets beyond the
end of a partition are lowered to it.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final, override

from ...cluster.image import MetadataImage
from ...proto.identifiers import Offset
from ...proto.kafka_types import WireError
from ...proto.records.transaction_marker import TransactionMarker
from ..coordination.effects import StateRecord
from ..coordination.replay import LogRecord, TransactionalRecord, TransactionalReplay
from ..coordination.waiting_commits import WaitingCommits
from ..groups.records import (
    GroupMetadataKey,
    OffsetKey,
    group_metadata_record,
    key_version,
    offset_record,
    parse_group_metadata,
    parse_key,
    parse_offset_value,
)

_MEMBER_KEY_VERSIONS: Final = (
    *(5, 7, 8, 16),  # consumer groups: a member, its target, its assignment, and its regular expression
    *(10, 14),  # share groups: a member and its assignment
    *(19, 21, 22),  # streams groups: a member, its target and its assignment
)


class RestoredGroups(TransactionalReplay):
    """Keeps the last committed record of each key."""

    def __init__(self) -> None:
        self._last: dict[bytes, LogRecord] = {}
        self._waiting: WaitingCommits[bytes, TransactionalRecord] = WaitingCommits()

    @override
    def replay(self, record: LogRecord) -> None:
        if isinstance(record, TransactionalRecord):
            self._waiting.add(record.producer_id, record.key, record.offset, record)
        else:
            self._waiting.drop(record.key)
            self._last[record.key] = record

    @override
    def end_transaction(self, marker: TransactionMarker) -> None:
        self._last.update(self._waiting.end(marker.producer_id, commits=marker.commits))

    def changes(self, image: MetadataImage, now_ms: int) -> Iterator[StateRecord]:
        """Yields the records to append. `image` is that of the restored cluster."""
        for key in sorted(self._last, reverse=True):  # as in a coordinator, an assignment goes before its member
            record = self._last[key]
            with suppress(WireError):  # the coordinator will skip this record too, and report it
                if record.value is not None and (change := _change_of(key, record.value, image, now_ms)):
                    yield replace(change, account=record.account)


def _change_of(key: bytes, value: bytes, image: MetadataImage, now_ms: int) -> StateRecord | None:
    if key_version(key) in _MEMBER_KEY_VERSIONS:
        return StateRecord(key, None)
    name = parse_key(key)
    if isinstance(name, GroupMetadataKey) and (group := parse_group_metadata(value)).members:
        empty = replace(group, protocol=None, leader=None, members=(), current_state_timestamp_ms=now_ms)
        return group_metadata_record(name.group, empty, now_ms)
    if isinstance(name, OffsetKey) and not image.topic_config(name.topic).klamm_copy_of:
        commit = parse_offset_value(value)
        restores = image.restores(name.topic)
        offset = min(commit.offset, restores[-1].end_of(name.partition)) if restores else commit.offset
        if offset != commit.offset:
            return offset_record(name, commit._replace(offset=Offset(offset), leader_epoch=None))
    return None
