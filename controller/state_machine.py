"""Applies the Raft log: holds the controller's state, and the metadata log that followers read.

Everything here happens in the order of the Raft log, in the same way on every controller. A follower therefore holds
the same state as the active controller, and any of them can take over or stream metadata at once.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final

from ..base.invariant import invariant
from ..cluster.image import MetadataImage
from ..cluster.topic_tuning import WITHOUT_EFFECT
from ..node.settings.unsupported import unsupported_for_groups
from ..proto.command_pb2 import Command
from ..proto.identifiers import TopicId
from ..proto.metadata_pb2 import CONFIG_RESOURCE_GROUP, RECOVERING, ConfigRecord, MetadataRecord
from .decisions.journal_entry import Replayed, replay_entry
from .decisions.state import ControllerState
from .metadata_log import MetadataLog

logger = logging.getLogger(__name__)

SNAPSHOT_RECORDS_MIN: Final = 2_000
"""Fewer records are applied again within a fraction of a second."""
SKIPPED: Final = b""
"""The result of an outdated entry, in place of a response. Its command must be decided again."""


class MetadataStateMachine:
    """The `StateMachine` that `RaftNode` drives."""

    def __init__(self, log: MetadataLog) -> None:
        self.log = log
        self.on_change: Callable[[], None] = lambda: None  # called when the image has changed
        self.on_unclean_elections: Callable[[int], None] = lambda _: None  # called with their number
        # Called with a command, the records that it has produced, and the image before them.
        self.on_records: Callable[[Command, Sequence[MetadataRecord], MetadataImage], None] = lambda *_: None
        self._state = ControllerState.empty()
        self._snapshot_offset = 0  # where the metadata log ended at the last snapshot
        self._has_finalized = False  # since the last snapshot
        self.own_decisions: Final[dict[bytes, tuple[ControllerState, Replayed]]] = {}
        """The entries that this controller has in flight, in order, each with the state before it and its effect.

        The next command is decided against the last of them. They also save the active controller a second replay while
        partitions wait for their leaders.
        """

    @property
    def state(self) -> ControllerState:
        """The state after the last command that was applied."""
        return self._state

    @property
    def image(self) -> MetadataImage:
        """The metadata after the last command that was applied."""
        return self._state.image

    def apply(self, entry: bytes, index: int, term: int) -> bytes:
        """Applies one committed entry. Returns a CommandResponse, also for errors, or `SKIPPED`."""
        del index, term  # the entry contains everything it depends on
        before, replayed = self.own_decisions.pop(entry, (None, None))
        if before is not self._state:
            replayed = replay_entry(self._state, entry)
        if replayed is None:
            if before is not None:  # the other decisions in flight build on the same wrong state
                self.own_decisions.clear()
            return SKIPPED
        command, applied = replayed
        if 0 < self.image.metadata_version < applied.state.image.metadata_version:
            self._has_finalized = True
        if unclean := _count_unclean(applied.records, self.image):
            self.on_unclean_elections(unclean)
        if applied.records:
            self.on_records(command, applied.records, self.image)
        if applied.state.image.configs is not self.image.configs:
            _log_settings_without_effect(applied.records)
        self._state = applied.state
        if applied.records:
            self.log.append(applied.records)
        invariant(
            self.log.end_offset == self._state.image.end_offset,
            f"metadata log ends at {self.log.end_offset}, the image at {self._state.image.end_offset}",
        )
        if applied.records:
            self.on_change()
        return applied.response.SerializeToString()

    def snapshot(self) -> bytes:
        """Returns the whole state, as bytes."""
        self._snapshot_offset = self.image.end_offset
        self._has_finalized = False
        return self._state.snapshot()

    def wants_snapshot(self) -> bool:
        """Returns True if many records were applied since the last snapshot, or an upgrade was finalized.

        One entry, such as the fencing of a broker, may change every partition. So this counts records. After an
        upgrade, the snapshot replaces the entries of the old level, which later releases then need not read.
        """
        records = self.image.end_offset - self._snapshot_offset
        return self._has_finalized or records >= max(SNAPSHOT_RECORDS_MIN, self.image.partition_count)

    def reset(self) -> None:
        """Goes back to the state before the first command."""
        self._state = ControllerState.empty()
        self._snapshot_offset = 0
        self.log.reset(0)

    def restore(self, data: bytes) -> None:
        """Replaces the state by that of a snapshot."""
        self._state = ControllerState.restore(data)
        self._snapshot_offset = self.image.end_offset
        self.log.reset(self._state.image.end_offset)
        logger.info(
            "metadata_restored end_offset=%d topics=%d brokers=%d",
            self.image.end_offset,
            len(self.image.topics),
            len(self.image.brokers),
        )


def _log_settings_without_effect(records: Sequence[MetadataRecord]) -> None:
    """Warns of settings that have no effect, in one line for a command, however many topics it names."""
    keys = {
        record.config.key for record in records if record.config.HasField("value") and _has_no_effect(record.config)
    }
    if keys:
        logger.warning("settings_without_effect keys=%s", ",".join(sorted(keys)))


def _has_no_effect(record: ConfigRecord) -> bool:
    if record.resource_type == CONFIG_RESOURCE_GROUP:
        return unsupported_for_groups(record.key) is not None
    return record.key in WITHOUT_EFFECT


def _count_unclean(records: Sequence[MetadataRecord], before: MetadataImage) -> int:
    """Returns how many of these records elect a leader that may lack committed records."""
    count = 0
    for record in records:
        if record.partition.leader_recovery_state == RECOVERING:
            partition = before.partition(TopicId(bytes=record.partition.topic_id), record.partition.partition)
            count += partition is None or not partition.recovering or partition.leader != record.partition.leader
    return count
