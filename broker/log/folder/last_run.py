"""Decides what a start believes of the checkpoints of one log (rule 40).

A log start that is too high deletes records on every replica, because followers take it over. So if only Kafka's file
has it, without a checksum, the log's epoch checkpoint must confirm it. That is cut whenever the log start moves, but it
is not synced then. If it does not confirm the start:

    `klamm-checkpoint`      the epochs begin earlier      the epochs are lost, or the power was off
    is intact                the start is not believed     the start is not believed: it was never acknowledged
    is damaged              the start is not believed     the start is in doubt
    is missing              the start is in doubt         the start is believed, as an older version would

A start in doubt hides records, but explains no deletion (rule 36): other replicas keep theirs, and give them back.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import NamedTuple

from ....cluster.process.file_system import FileSystem
from ....proto.identifiers import Offset
from ..checkpoints import LEADER_EPOCH_CHECKPOINT, read_epochs
from ..errors import CorruptFileError
from ..recovery.loader import LastRun
from .names import FoundLog
from .offset_checkpoints import CheckpointedOffsets

logger = logging.getLogger(__name__)


class Believed(NamedTuple):
    """What the loader is told about a log."""

    last_run: LastRun
    doubted_from: Offset | None = None  # the log start is in doubt, except up to here


def believe_checkpoints(
    file_system: FileSystem, of_all: LastRun, known: CheckpointedOffsets, log: FoundLog, *, is_checked_damaged: bool
) -> Believed:
    """`of_all` is what applies to every log of the folder. :raises OSError: the disk failed."""
    name, facts = log.topic_partition, known.facts.get(log.topic_partition)
    if not known.is_about(name, log.topic_id):
        return Believed(of_all)
    start, are_lost = known.log_starts.get(name), of_all.had_no_summaries or is_checked_damaged
    last_run = of_all._replace(
        recovery_point=known.recovery_points.get(name, Offset(0)),
        log_start_offset=start,
        deleted_below=known.deleted_below.get(name, 0),
        latest_epoch=None if facts is None else facts.latest_epoch,
        committed=None if are_lost and name not in known.high_watermarks else known.committed(name),
    )
    if facts is not None or not start:
        return Believed(last_run)
    witness = _start_of_epochs(file_system, log.directory)
    confirmed = witness or Offset(0)
    is_contradicted = witness is not None and (of_all.clean or of_all.kept_power)
    if confirmed >= start or (of_all.had_no_summaries and not is_contradicted):
        return Believed(last_run)
    logger.warning("log_start_not_confirmed partition=%s start=%d confirmed=%d", name, start, confirmed)
    may_be_right = of_all.had_no_summaries or (is_checked_damaged and not is_contradicted)
    if may_be_right and start <= known.high_watermarks.get(name, start):
        return Believed(last_run, confirmed)
    return Believed(last_run._replace(log_start_offset=confirmed))


def _start_of_epochs(file_system: FileSystem, directory: str) -> Offset | None:
    with suppress(CorruptFileError):
        if entries := read_epochs(file_system, f"{directory}/{LEADER_EPOCH_CHECKPOINT}"):
            return entries[0].start_offset
    return None
