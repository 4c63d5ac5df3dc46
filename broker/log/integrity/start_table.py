"""The table that decides what a start does with a log's files (rules 18 and 39 to 41). Pure.

The loader gathers facts about a folder, each of its segments, each damaged range, and its state file. `decide` turns
them into a verdict, and the first row that matches counts. Intact batches that leave a log are set aside, where
`klamm set-aside` can export them.

Wrong files that no row recognizes are left to `klamm verify`. Before you add a row, look for a fact that could be
written down and make the case certain.
"""

from dataclasses import dataclass
from enum import Enum, auto


class Verdict(Enum):
    """What happens to the thing that the facts describe."""

    TRUST = auto()  # it is used as it is
    REBUILD = auto()  # the batches are read, and the small files are made from them
    REPAIR = auto()  # these offsets are fetched from another replica
    TRUNCATE = auto()  # the file ends here, and the rest is set aside
    SET_ASIDE = auto()  # it leaves the log, and the replica gets its records from another one


class Summary(Enum):
    """The summary that has a segment's name."""

    CURRENT = auto()
    OLD = auto()  # of an earlier generation: batches of this log were replaced since
    FOREIGN = auto()  # of another partition
    NONE = auto()  # missing or damaged


class Content(Enum):
    """How a segment's file compares with its summary."""

    SAME = auto()  # its size is the same, and nothing contradicts it
    CHANGED = auto()  # appends, a truncation or damage can explain the difference
    OTHER = auto()  # another first batch, or another version of a compacted segment
    ENDS_EARLY = auto()  # a compacted segment that ends too early, exactly between two batches


class Place(Enum):
    """Where a segment begins, according to the summary of the one before it."""

    POSSIBLE = auto()
    IMPOSSIBLE = auto()  # within that segment, or past the end that the log had at its clean stop
    AFTER_FOREIGN = auto()  # it continues another partition's segment, past the recovery point


class State(Enum):
    """The state file of a log."""

    CURRENT = auto()
    LOST = auto()  # missing, damaged in both slots, or another log's
    BEHIND_SUMMARIES = auto()
    BEHIND_CHECKPOINT = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderFacts:
    """A folder with the name of a partition."""

    names_other_partition: bool = False  # its state file does, and no summary disagrees
    has_rival: bool = False  # another folder claims the same log, and the checkpoint knows it at least as well


@dataclass(frozen=True, slots=True, kw_only=True)
class SegmentFacts:
    """A `.log` file, before its batches are read."""

    summary: Summary
    content: Content = Content.CHANGED
    place: Place = Place.POSSIBLE
    is_alone: bool = False  # it has neither an index nor a snapshot, unlike a segment that the log has rolled
    is_synced: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class FrontFacts:
    """The first batches of a segment, as far as its summary describes them, after an unclean stop."""

    has_last_batch: bool  # the header of the summary's last batch is where the summary says
    kept_power: bool = False  # the machine has run since the batches were written
    is_synced: bool = False  # they end at or below the recovery point
    has_known_damage: bool = False  # the last process has found damage in this log


@dataclass(frozen=True, slots=True, kw_only=True)
class DamageFacts:
    """Bytes or offsets of a segment that hold no intact batch."""

    has_offsets: bool = True  # False if no record is known to be missing there
    is_in_last_segment: bool = False
    is_unsynced: bool = False  # the power may have failed before it was on disk
    is_bit_flip: bool = False  # one bit explains it, so all its sectors did reach the disk
    is_last: bool = False  # no intact batch follows
    is_end_known: bool = True  # a checksummed file says that the log went past it, and in which leader epochs
    committed_may_follow: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LogFacts:
    """A log as a whole, after its segments were read."""

    state: State
    is_compacted: bool = False
    is_shorter: bool = False  # than the checkpoint says
    has_old_summary: bool = False
    has_overlap: bool = False  # a segment begins inside the range of a current summary


Facts = FolderFacts | SegmentFacts | FrontFacts | DamageFacts | LogFacts


def decide(facts: Facts) -> Verdict:
    """Returns the verdict of the first row that matches."""
    match facts:
        # Somebody has copied or renamed a folder. It could win an election with another partition's records.
        case FolderFacts(names_other_partition=True) | FolderFacts(has_rival=True):
            return Verdict.SET_ASIDE
        case FolderFacts():
            return Verdict.TRUST

        # The file and its summary both come from another partition.
        case SegmentFacts(summary=Summary.FOREIGN, content=Content.SAME):
            return Verdict.SET_ASIDE
        # The newest segment of another log has no summary yet. It would make this log the longest.
        case SegmentFacts(summary=Summary.NONE, place=Place.AFTER_FOREIGN):
            return Verdict.SET_ASIDE
        case SegmentFacts(summary=Summary.NONE, place=Place.IMPOSSIBLE, is_alone=True):
            return Verdict.SET_ASIDE
        # The file contradicts its summary.
        case SegmentFacts(summary=Summary.CURRENT, content=Content.OTHER):
            return Verdict.SET_ASIDE
        # It was shortened, or is from before compaction joined it with others. What its index confirms stays.
        case SegmentFacts(summary=Summary.CURRENT, content=Content.ENDS_EARLY):
            return Verdict.TRUNCATE
        case SegmentFacts(summary=Summary.CURRENT | Summary.OLD, content=Content.SAME, is_synced=True):
            return Verdict.TRUST
        case SegmentFacts():
            return Verdict.REBUILD

        # The summary is from before a truncation, or the file has lost its end.
        case FrontFacts(has_last_batch=False):
            return Verdict.REBUILD
        # The snapshot and the index of aborted transactions may lack what the damage hides.
        case FrontFacts(has_known_damage=True):
            return Verdict.REBUILD
        case FrontFacts(kept_power=True) | FrontFacts(is_synced=True):
            return Verdict.TRUST
        # A power failure may have left holes among these batches.
        case FrontFacts():
            return Verdict.REBUILD

        # A half-written batch, or the remains of a truncation.
        case DamageFacts(has_offsets=False, is_in_last_segment=True) | DamageFacts(has_offsets=False, is_unsynced=True):
            return Verdict.TRUNCATE
        # Only the name of an empty file says that the log went on. A log that only seems long must not win an election.
        case DamageFacts(is_last=True, is_end_known=False):
            return Verdict.TRUNCATE
        # A power failure has left a hole. It is worth a repair only for the sake of committed records after it.
        case DamageFacts(is_unsynced=True, is_bit_flip=False, is_last=True):
            return Verdict.TRUNCATE
        case DamageFacts(is_unsynced=True, is_bit_flip=False, committed_may_follow=False):
            return Verdict.TRUNCATE
        case DamageFacts():
            return Verdict.REPAIR

        # Old files lie among newer ones, and may hold records whose tombstones are gone. The log may be the last copy,
        # so it is only marked now, and set aside when a leader has confirmed that it has a better one.
        case LogFacts(is_compacted=True, has_overlap=True):
            return Verdict.SET_ASIDE
        # The whole folder is an old copy. It is consistent, and catches up like any replica that was away.
        case LogFacts(state=State.BEHIND_CHECKPOINT, is_shorter=True):
            return Verdict.TRUST
        case LogFacts(state=State.BEHIND_SUMMARIES | State.BEHIND_CHECKPOINT, is_compacted=True, has_old_summary=True):
            return Verdict.SET_ASIDE
        case LogFacts(state=State.CURRENT):
            return Verdict.TRUST
        case _:
            return Verdict.REBUILD
