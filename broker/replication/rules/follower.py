"""The rules for the follower of one partition: they turn the leader's response into an action on the local log.

A follower truncates only where the leader epochs diverge, never to a high watermark (rule 12; KIP-101, KIP-279,
KIP-320). The leader names its largest epoch that is not above the follower's last one, and the offset where that epoch
ends. If the follower has that epoch too, the logs agree up to the smaller of the two end offsets. If not, it truncates
to the end of its own next smaller epoch, and fetches again from there.

`decide` returns the action that makes the local log match the leader's. Before an action deletes records, the *guard*
checks that no committed record is lost (rule 36): `guard_truncation` checks truncating or emptying the log, and
`judge_log_start` checks advancing its start offset. Pure.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from ....proto.errors import ErrorCode
from ....proto.identifiers import LeaderEpoch, Offset

CLOCK_TOLERANCE_MS: Final = 300_000
"""How far ahead of a follower's clock a leader's may have been when it applied retention."""
_OUR_LEADER_EPOCH_IS_OLD: Final = frozenset(
    {ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_ID}
)


class LocalLog(Protocol):
    """The part of the follower's log that these rules read."""

    @property
    def log_start_offset(self) -> Offset: ...

    @property
    def log_end_offset(self) -> Offset: ...

    def end_offset_for_epoch(self, epoch: LeaderEpoch) -> tuple[LeaderEpoch | None, Offset]: ...


@dataclass(slots=True)
class LeaderResponse:
    """The leader's response for one partition, without the records themselves."""

    leader_epoch: Final[LeaderEpoch]  # the epoch in the request; also the leader's, unless `error` is set
    fetch_offset: Final[Offset]  # the offset in the request
    error: Final[ErrorCode]
    high_watermark: Final[Offset]
    log_start_offset: Final[Offset]
    # If the logs diverge: the leader's largest epoch that is not above the follower's, and its end offset.
    diverging_epoch: Final[tuple[LeaderEpoch, Offset] | None]
    has_records: Final[bool]


@dataclass(frozen=True, slots=True)
class AppendRecords:
    """Append the records, if any, adopt the leader's high watermark and log start offset, and fetch again."""


@dataclass(frozen=True, slots=True)
class TruncateTo:
    """Truncate the log and fetch again. The epoch cache is truncated even if the log already ends there (rule 14)."""

    offset: Offset


@dataclass(frozen=True, slots=True)
class StartOverAt:
    """The two logs have no records in common: empty the local log, and continue at `offset`."""

    offset: Offset


@dataclass(frozen=True, slots=True)
class AskAgain:
    """The log end has moved since the request was sent: ignore the response, and fetch from the current log end."""


@dataclass(frozen=True, slots=True)
class BackOff:
    """Wait before fetching again."""

    error: ErrorCode
    for_metadata: bool  # True if newer metadata will resolve the error, so that the retry is only a precaution


@dataclass(frozen=True, slots=True)
class Discard:
    """The response belongs to another leader epoch: do nothing (rule 11)."""


class Objection(Enum):
    """The reason why a follower refuses to delete records that its leader lacks."""

    COMMITTED = auto()  # some of the records are below the follower's high watermark
    UNCOMPARED = auto()  # they may be committed, and the controllers have not compared this log yet
    LOG_START = auto()  # the leader's log starts after them, and no deletion explains that


@dataclass(frozen=True, slots=True)
class StopFollowing:
    """Keep the records with these offsets, stop fetching, and report the conflict to the controllers."""

    objection: Objection
    first_offset: Offset
    end_offset: Offset


@dataclass(frozen=True, slots=True)
class SetAsideFirst:
    """Set aside a copy of the records with these offsets, and then fetch again.

    `is_overruled` is True if an unclean election is the reason for deleting them.
    """

    first_offset: Offset
    end_offset: Offset
    is_overruled: bool


type Action = AppendRecords | TruncateTo | StartOverAt | AskAgain | BackOff | Discard | StopFollowing | SetAsideFirst

_APPEND: Final = AppendRecords()
_ASK_AGAIN: Final = AskAgain()
_DISCARD: Final = Discard()


def decide(leader_epoch: LeaderEpoch, log: LocalLog, response: LeaderResponse) -> Action:
    """Decides what a follower in `leader_epoch` does with the leader's response."""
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
    # If the leader's epoch is older than all of ours, the lookup returns None or that same epoch, with the start of our
    # oldest epoch as its end. Then none of our records is known to match the leader's.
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
    """A follower's verdict on its leader's log start offset."""

    EXPLAINED = auto()  # the leader deleted the earlier records on purpose, so the follower may too
    NOT_DUE = auto()  # a leader deleted them as expired, but by the follower's clock they are not
    UNEXPLAINED = auto()  # the leader has lost them


class Explanation(NamedTuple):
    """The leader's explanation for the records that it lacks. `log_state.py` describes the first two fields."""

    explained_to: Offset
    due_ms: int = 0
    gap_end_offset: Offset = Offset(0)  # compaction has removed its records from the point of divergence to here


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    """What a follower knows about its own records when it is asked to delete some."""

    high_watermark: Offset
    now_ms: int = 0
    accepted_due_ms: int = 0
    first_batch_offset: Callable[[Offset], Offset] = Offset  # skips a gap that compaction has left at this offset
    starts_over: bool = False  # truncating would empty the log, because compaction relied on the truncated records
    is_overruled: bool = False  # there was a requested unclean election, and it has not followed any leader since
    # The controllers have not compared its log, so records above its high watermark may be committed.
    must_keep: bool = False
    was_disputed: bool = False  # it has refused to delete these records before
    # It is copying the log again because of compaction (rule 41), and its old log was once complete.
    keeps_copy: bool = False
    set_aside: range = range(0)  # the offsets that have already been set aside


def judge_log_start(
    log: LocalLog, leaders_start: Offset, explanation: Explanation, now_ms: int, accepted_due_ms: int
) -> LogStart:
    """Decides whether a follower may delete its records below the leader's log start.

    The follower does not check the topic's retention settings, which may have changed since the deletion. It only
    checks that the time at which the records expired has passed. So a wrong clock on the follower can make it keep more
    records, but never delete more.
    """
    end = min(leaders_start, log.log_end_offset)
    if end <= log.log_start_offset:
        return LogStart.EXPLAINED
    if explanation.explained_to < end:
        return LogStart.UNEXPLAINED
    is_due = explanation.due_ms <= max(now_ms + CLOCK_TOLERANCE_MS, accepted_due_ms)
    return LogStart.EXPLAINED if is_due else LogStart.NOT_DUE


def guard_truncation(
    action: TruncateTo | StartOverAt,
    log: LocalLog,
    response: LeaderResponse,
    explanation: Explanation,
    standing: Standing,
) -> Action:
    """Returns `action` if it loses no committed record, and otherwise `StopFollowing` or `SetAsideFirst`."""
    start, end = log.log_start_offset, log.log_end_offset
    starts_over = standing.starts_over or isinstance(action, StartOverAt)
    is_overruled = standing.is_overruled
    copy_from = start if standing.keeps_copy else end
    if response.diverging_epoch is not None:
        truncate_at = start if isinstance(action, StartOverAt) else action.offset
        lacked = standing.first_batch_offset(truncate_at)
        if lacked >= response.diverging_epoch[1]:
            lacked = max(lacked, explanation.gap_end_offset)
        is_committed = lacked < standing.high_watermark
        if lacked < end and not is_overruled and (is_committed or standing.must_keep):
            return StopFollowing(Objection.COMMITTED if is_committed else Objection.UNCOMPARED, lacked, end)
        if lacked < end and (is_overruled or standing.was_disputed):
            copy_from = truncate_at
        if starts_over and start < truncate_at and response.log_start_offset < truncate_at:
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
    """Returns True if a log with a partition's name, but another topic id, can belong to a deleted topic.

    A topic that is created again begins above the epochs of the deleted one (rule 1). So a log that has the current
    partition's epochs belongs to that partition, and only its topic id is wrong.
    """
    return last_epoch is None or last_epoch < first_leader_epoch
