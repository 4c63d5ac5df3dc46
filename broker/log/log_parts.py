"""What `PartitionLog` is made of, and what it says about an append."""

from dataclasses import dataclass
from typing import Final, NamedTuple

from ...proto.identifiers import Offset
from .formats.epoch_cache import EpochCache
from .integrity.damage import FoundDamage
from .log_start import LogStart
from .producers.aborted_transactions import AbortedTransactions
from .producers.producer_snapshots import ProducerSnapshots
from .producers.producer_state import ProducerStates
from .segments.segment_list import SegmentList
from .storage.log_state import LogState


@dataclass(slots=True)
class AppendedBatch:
    """The offsets that a leader's batch got."""

    base_offset: Final[Offset]
    last_offset: Final[Offset]
    duplicate: Final[bool]  # a retry: these are the offsets of the first attempt
    log_append_time_ms: Final[int | None]  # None: records keep the producer's timestamps


class Shortening(NamedTuple):
    """Why a log may be shorter than it was before the start."""

    reason: str  # a clause about the log
    drops_records: bool = False  # recovery has truncated more than a half-written batch
    uncertain_from: int | None = None  # a leader must confirm the records from here on, whatever the checkpoint says
    dropped: range = range(0)  # the offsets that recovery has truncated, if that is reported as a loss


class LogParts(NamedTuple):
    """The parts of a log that was loaded or created; `recovery/loader.py` makes them."""

    segments: SegmentList
    epoch_cache: EpochCache
    producer_states: ProducerStates
    snapshots: ProducerSnapshots
    aborted: AbortedTransactions
    start: LogStart
    recovery_point: Offset
    state: LogState
    shortening: Shortening | None = None
    epochs_owed: bool = False  # their checkpoint must be written before the next append
    epochs_unsynced: bool = False  # the last process may have written their checkpoint without a sync
    damage: FoundDamage = FoundDamage()
