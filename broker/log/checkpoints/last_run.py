"""What a start knows about the process that had a log open before."""

from typing import NamedTuple

from ....proto.identifiers import Offset
from ..formats.epoch_cache import EpochEntry
from ..formats.state_file import StateVersion


class LastRun(NamedTuple):
    """What the log directory tells about a log, and about the process that had it open."""

    clean: bool = False  # it stopped cleanly
    recovery_point: Offset = Offset(0)
    log_start_offset: Offset | None = None  # from the checkpoint with a checksum; None if that lacks the log
    kept_power: bool = False  # the machine has run since, so the files have everything that was written
    deleted_below: int = 0  # the log start in Kafka's checkpoint, which may be damaged
    latest_epoch: EpochEntry | None = None
    committed: Offset | None = Offset(0)  # the end of the committed records; None: the checkpoints are lost
    state_version: StateVersion | None = None
    synced_acks: bool = False  # it synced every record before it acknowledged it
    sync_may_have_failed: bool = False  # then the page cache may have bytes that will never reach the disk
