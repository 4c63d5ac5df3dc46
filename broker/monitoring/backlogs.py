"""Finds the groups and queues that fall ever further behind, although they may still make progress.

A lag alone says little: that of a busy group jumps with each commit, and a replay begins with a large one. So the end
of each partition is marked every few minutes, and a group that reaches the latest mark is up to date. The backlog of
any other group *grows* once its lag has risen twice without falling, when it is compared after each half of the group's
stall.warning.ms. A single rise may be an import. As with stalls, nothing is stored.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Final, NamedTuple

from ...base.turns import in_turns
from ...cluster.group_settings import STALL_WARNING
from ...node.process.time_slice import TimeSlice
from .stalls import ABSENCE_MS_MAX, NAME_LENGTH_MAX, duration_text

LAG_TOLERATED: Final = 1_000
"""A smaller backlog of a group in a topic is not reported. It is often left by a program that runs only at times."""
MARKS_PER_LIMIT: Final = 10
_RISES_MIN: Final = 2


class Subscription(NamedTuple):
    """One group or queue in one topic."""

    group_id: str
    topic: str
    is_queue: bool
    limit_ms: int  # the group's stall.warning.ms


@dataclass(slots=True)
class _Backlog:
    """What is known of a subscription in one partition since it was last up to date. Times are monotonic."""

    marked_end: int
    marked_ms: int
    compared_lag: int
    compared_ms: int
    rises: int = 0  # of the lag, since it last fell
    lag: int = 0
    seen_ms: int = 0

    def update(self, end_offset: int, lag: int, now_ms: int, limit_ms: int) -> None:
        self.lag = lag
        self.seen_ms = now_ms
        if now_ms - self.marked_ms >= limit_ms / MARKS_PER_LIMIT:
            self.marked_end = end_offset
            self.marked_ms = now_ms
        if now_ms - self.compared_ms >= limit_ms / _RISES_MIN:
            if lag > self.compared_lag:
                self.rises += 1
            elif lag < self.compared_lag:
                self.rises = 0
            self.compared_lag = lag
            self.compared_ms = now_ms

    def survives_absence(self, now_ms: int) -> bool:
        """Returns True if it is kept without news, as during an election. Most such backlogs are of deleted groups."""
        return self.rises > 0 and now_ms - self.seen_ms <= ABSENCE_MS_MAX


class Backlogs:
    """The backlogs that one task keeps current. A round is any number of calls of `observe`, and then `finish`."""

    def __init__(self, kept_max: int) -> None:
        self._kept_max = kept_max
        self._known: dict[tuple[Subscription, int], _Backlog] = {}
        self.growing: Counter[Subscription] = Counter()
        """The lags of the subscriptions that need a person, as of the last round: at most `kept_max` of them."""

    def observe(self, subscription: Subscription, partition: int, *, end_offset: int, lag: int, now_ms: int) -> None:
        """Notes that `lag` of the records before `end_offset` are not finished."""
        key = (subscription, partition)
        if lag <= 0:
            self._known.pop(key, None)
            return
        backlog = self._known.get(key)
        if backlog is None or end_offset - lag >= backlog.marked_end:
            backlog = _Backlog(marked_end=end_offset, marked_ms=now_ms, compared_lag=lag, compared_ms=now_ms)
            self._known[key] = backlog
        backlog.update(end_offset, lag, now_ms, subscription.limit_ms)

    async def finish(self, now_ms: int) -> None:
        """Ends the round of this time: forgets what is over, and finds the largest growing backlogs."""
        lags: Counter[Subscription] = Counter()
        time_slice = TimeSlice()
        for key in tuple(self._known):  # a copy of the items would make a tuple for each, without a pause
            backlog = self._known[key]
            subscription, _ = key
            is_seen = backlog.seen_ms == now_ms
            if not is_seen and not backlog.survives_absence(now_ms):
                del self._known[key]
            elif is_seen and backlog.rises >= _RISES_MIN:
                lags[subscription] += backlog.lag
            await time_slice.pause()
        growing: Counter[Subscription] = Counter()
        for subscription, lag in lags.items():
            if lag > LAG_TOLERATED:
                growing[subscription] = lag
            if len(growing) > 2 * self._kept_max:  # so that no long list is ever sorted
                growing = largest_lags(growing, self._kept_max)
            await time_slice.pause()
        self.growing = largest_lags(growing, self._kept_max)


def largest_lags(lags: Counter[Subscription], count_max: int) -> Counter[Subscription]:
    """Returns the largest lags. A group gets a second place only when all others have one."""
    ordered = in_turns((subscription for subscription, _ in lags.most_common()), "group_id")
    return Counter({subscription: lags[subscription] for subscription in ordered[:count_max]})


def backlog_message(subscription: Subscription) -> str:
    """Returns the notice for a growing backlog. It has no lag in it, so that it does not change while that grows."""
    name = repr(subscription.group_id[:NAME_LENGTH_MAX])
    duration = f"for over {duration_text(subscription.limit_ms)}"
    advice = f"If that is intended, change its setting {STALL_WARNING}."
    if subscription.is_queue:
        return (
            f"The queue {name} falls behind: its backlog has grown {duration}. Its workers are too "
            f"slow or too few. Run `klamm queues describe`. {advice}"
        )
    return (
        f"The group {name} falls behind: its lag has grown {duration}. Its consumers are too "
        f"slow, or have stopped. Run `klamm groups describe`. {advice}"
    )
