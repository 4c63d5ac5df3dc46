"""The rules for the follower of one partition: they turn the leader's response into an action on the local log.

A follower truncates at the point where epochs diverge and nowhere else, never to a high watermark (rule 12; KIP-101,
KIP-279, KIP-320). The leader names the largest epoch it has that is not above ours, and that epoch's end. If we hold
that epoch too, the logs agree up to the nearer of the two ends. If we do not, we cut back to the end of our largest
smaller epoch and ask again, with that epoch now our last.

`decide` says what it takes to follow this leader. Before that deletes a record, the guard must agree (rule 36):
`guard_cut` for a truncation or a new beginning, and `judge_log_start` for a later log start. Pure.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from ....proto.errors import ErrorCode
from ....proto.identifiers import LeaderEpoch, Offset
from ....proto.value import Value

CLOCK_TOLERANCE_MS: Final = 300_000
"""How far ahead of a follower's clock a leader's may have been when it applied retention."""
_OUR_LEADER_EPOCH_IS_OLD: Final = frozenset(
    {ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_ID}
)


class LocalLog(Protocol):
    """What the core has to know of the local log."""

    @property
    def log_start_offset(self) -> Offset: ...

    @property
    def log_end_offset(self) -> Offset: ...

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]: ...


class LeaderResponse(Value):
    """The leader's answer for one partition, but for the record bytes."""

    def __init__(
        self,
        leader_epoch: LeaderEpoch,
        fetch_offset: Offset,
        error: ErrorCode,
        high_watermark: Offset,
        log_start_offset: Offset,
        diverging_epoch: tuple[LeaderEpoch, Offset] | None,
        has_records: bool,
    ) -> None:
        self.leader_epoch: Final = leader_epoch  # under which it was asked; the leader's own, but with an error
        self.fetch_offset: Final = fetch_offset  # of the position that was answered
        self.error: Final = error
        self.high_watermark: Final = high_watermark
        self.log_start_offset: Final = log_start_offset
        self.diverging_epoch: Final = diverging_epoch  # largest epoch of the leader's not above ours; its end
        self.has_records: Final = has_records


@dataclass(frozen=True, slots=True)
class AppendRecords:
    """Append the records, if any; then take over high watermark and log start; then ask for more."""


@dataclass(frozen=True, slots=True)
class TruncateTo:
    """Truncate log and epoch cache, even where the log is no longer than that (rule 14); then ask again."""

    offset: Offset


@dataclass(frozen=True, slots=True)
class StartOverAt:
    """Nothing of the local log is in the leader's: drop all of it and go on from the leader's log start."""

    offset: Offset


@dataclass(frozen=True, slots=True)
class AskAgain:
    """The answer is to a question no longer open; ask from where the log stands."""


@dataclass(frozen=True, slots=True)
class BackOff:
    """Wait before asking again."""

    error: ErrorCode
    for_metadata: bool  # newer metadata will end this; asking again is only a precaution


@dataclass(frozen=True, slots=True)
class Discard:
    """The answer belongs to another leader epoch: do nothing (rule 11)."""


class Objection(Enum):
    """Why a follower does not delete what its leader lacks."""

    COMMITTED = auto()  # some of it is below its high watermark
    UNCOMPARED = auto()  # the controllers must say first whether it may be committed
    LOG_START = auto()  # nothing explains why the leader's log starts after it


@dataclass(frozen=True, slots=True)
class StopFollowing:
    """Keep the records with these offsets, ask no more, and tell the controllers."""

    objection: Objection
    first_offset: Offset
    end_offset: Offset


@dataclass(frozen=True, slots=True)
class SetAsideFirst:
    """Copy the records with these offsets; then ask again. `is_overruled`: an unclean election has cost them."""

    first_offset: Offset
    end_offset: Offset
    is_overruled: bool


Action = AppendRecords | TruncateTo | StartOverAt | AskAgain | BackOff | Discard | StopFollowing | SetAsideFirst

_APPEND: Final = AppendRecords()
_ASK_AGAIN: Final = AskAgain()
_DISCARD: Final = Discard()


def decide(leader_epoch: LeaderEpoch, log: LocalLog, response: LeaderResponse) -> Action:
    """Decides what a follower in `leader_epoch` does with the leader's answer."""
    if response.leader_epoch != leader_epoch:
        return _DISCARD
    if response.error is ErrorCode.NONE:
        if response.fetch_offset != log.log_end_offset:
            return _ASK_AGAIN
        return (
            _APPEND
            if response.diverging_epoch is None
            else _truncation(log, *response.diverging_epoch, response.log_start_offset)
        )
    if response.error is ErrorCode.OFFSET_OUT_OF_RANGE:
        return _out_of_range(log, response)
    return BackOff(response.error, response.error in _OUR_LEADER_EPOCH_IS_OLD)


def _truncation(log: LocalLog, epoch: LeaderEpoch, leaders_end_offset: Offset, leaders_start: Offset) -> Action:
    ours, our_end_offset = log.end_offset_for_epoch(epoch)
    # None, or the epoch itself at our first offset, stand for "older than all we have": then nothing of ours is known
    # to be the leader's, and the end is where our oldest epoch begins.
    agreed = min(our_end_offset, leaders_end_offset) if ours is None or ours == epoch else our_end_offset
    if agreed < log.log_start_offset:
        return StartOverAt(max(agreed, leaders_start))
    return TruncateTo(min(agreed, log.log_end_offset))


def _out_of_range(log: LocalLog, response: LeaderResponse) -> Action:
    if response.fetch_offset != log.log_end_offset:
        return _ASK_AGAIN
    empty = log.log_start_offset == log.log_end_offset
    if response.log_start_offset > log.log_end_offset or (empty and response.log_start_offset != log.log_end_offset):
        return StartOverAt(response.log_start_offset)
    return BackOff(response.error, for_metadata=False)


# --- the guard (rule 36) -------------------------------------------------------------------------------------


class LogStart(Enum):
    """What a follower makes of its leader's log start."""

    EXPLAINED = auto()  # it may delete its records below that
    NOT_DUE = auto()  # a leader deleted them for their age, but its clock or this one is wrong
    UNEXPLAINED = auto()  # the leader has lost them


class Explanation(NamedTuple):
    """What the leader says about records that it lacks. See `log/log_state.py` for the first two."""

    explained_to: Offset
    due_ms: int = 0
    gap_end_offset: Offset = Offset(0)  # from where the logs diverge up to here, compaction has removed its records


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """What a follower knows about its own records when it is asked to delete some."""

    high_watermark: Offset
    now_ms: int = 0
    accepted_due_ms: int = 0
    first_batch_offset: Callable[[Offset], Offset] = Offset  # skips a gap that compaction has left at this offset
    starts_over: bool = False  # a truncation makes it copy the whole log again, because compaction relied on the tail
    is_overruled: bool = False  # it has not followed any leader since an unclean election that somebody asked for
    must_keep: bool = False  # the controllers have not compared its log, so its high watermark may say too little
    was_disputed: bool = False  # it has refused to delete these records before
    keeps_copy: bool = False  # it copies the log again for its own reasons (rule 41), and its log was once complete
    set_aside: range = range(0)  # offsets of which a copy is on disk


def judge_log_start(
    log: LocalLog, leaders_start: Offset, explanation: Explanation, now_ms: int, accepted_due_ms: int
) -> LogStart:
    """Decides whether a follower may delete its records below the leader's log start.

    It does not apply the topic's settings, which may have changed since. What was too old at a time that has passed is
    too old now. So its own clock can make it keep more, but never delete more.
    """
    end = min(leaders_start, log.log_end_offset)
    if end <= log.log_start_offset:
        return LogStart.EXPLAINED
    if explanation.explained_to < end:
        return LogStart.UNEXPLAINED
    is_due = explanation.due_ms <= max(now_ms + CLOCK_TOLERANCE_MS, accepted_due_ms)
    return LogStart.EXPLAINED if is_due else LogStart.NOT_DUE


def guard_cut(
    action: TruncateTo | StartOverAt,
    log: LocalLog,
    response: LeaderResponse,
    explanation: Explanation,
    standing: Standing,
) -> Action:
    """Returns `action`, which `decide` has chosen, if the follower may carry it out now."""
    start, end = log.log_start_offset, log.log_end_offset
    starts_over = standing.starts_over or isinstance(action, StartOverAt)
    is_overruled = standing.is_overruled
    copy_from = start if standing.keeps_copy else end
    if response.diverging_epoch is not None:
        cut = start if isinstance(action, StartOverAt) else action.offset
        lacked = standing.first_batch_offset(cut)
        if lacked >= response.diverging_epoch[1]:
            lacked = max(lacked, explanation.gap_end_offset)
        is_committed = lacked < standing.high_watermark
        if lacked < end and not is_overruled and (is_committed or standing.must_keep):
            return StopFollowing(Objection.COMMITTED if is_committed else Objection.UNCOMPARED, lacked, end)
        if lacked < end and (is_overruled or standing.was_disputed):
            copy_from = cut
        if starts_over and start < cut and response.log_start_offset < cut:
            copy_from = start  # the leader should have these, but its copy may be damaged
    if starts_over or action.offset == response.log_start_offset:
        head = judge_log_start(log, response.log_start_offset, explanation, standing.now_ms, standing.accepted_due_ms)
        if head is LogStart.UNEXPLAINED and not is_overruled:
            return StopFollowing(Objection.LOG_START, start, min(response.log_start_offset, end))
        if head is not LogStart.EXPLAINED:
            copy_from = start
    if copy_from < end and not (copy_from in standing.set_aside and end - 1 in standing.set_aside):
        return SetAsideFirst(copy_from, end, is_overruled)
    return action


def is_earlier_topic(last_epoch: LeaderEpoch | None, first_leader_epoch: LeaderEpoch) -> bool:
    """Returns whether a log with the name of a partition, but another topic id, can be that of a topic that was
    deleted.

    A topic that is created again begins above the epochs of the deleted one (rule 1). So a log that has the partition's
    own epochs is the partition's own, and its topic id is wrong.
    """
    return last_epoch is None or last_epoch < first_leader_epoch
