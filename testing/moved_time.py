"""`klamm.time`: ages sessions, transactions, records and offsets, so that a test need not wait for them.

No clock changes. The brokers do the work (`broker/faults/time_travel/`); this takes them through the steps together.
"""

import math
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import Any, Final

from ..deploy.local import LocalCluster
from ..deploy.machine.errors import ClusterStateError
from .absent_clients import absent_members, closed_producers
from .waiting import WAIT_SECONDS_MAX, NotYet, Twin, awaitable, wait_for

_FOREVER_MS: Final = 2**53
_REASONS_SHOWN_MAX: Final = 5

type Results = Mapping[int, Mapping[str, Any]]


class MovedTime:
    """The time of a test cluster, available as `klamm.time`.

    Example:

        def test_old_records_are_deleted(klamm):
            visits = klamm.topic("visits", settings={"retention.ms": 86_400_000})
            visits.seed(["home"])
            klamm.time.advance(days=2)
            assert visits.records() == []
    """

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster

    def advance(
        self,
        duration: timedelta | None = None,
        /,
        *,
        seconds: float = 0,
        minutes: float = 0,
        hours: float = 0,
        days: float = 0,
        timeout_s: float = WAIT_SECONDS_MAX,
    ) -> None:
        """Makes everything that exists now older, and returns when all running replicas show the effects.

        Sessions end for members whose connection is closed, or whose requests a fault holds; healthy members stay.
        Transactions time out, retention deletes, compaction runs, and offsets, transactional ids and producer ids
        expire. Locks and pauses of share groups end, groups stop holding tombstones, and delayed records become
        due. What is written afterwards has its real age. The timers in clients do not move. Several advances add up.

        Just after a group's coordinator has changed, it waits for the members' next heartbeats, and for up to 7 s if
        one is dead.

        :param duration: how far to move the time. The next four arguments are added to it.
        :param seconds: a number of seconds
        :param minutes: a number of minutes
        :param hours: a number of hours
        :param days: a number of days
        :param timeout_s: how long to wait for each step, in seconds of real time
        :raises ValueError: the total is not positive
        :raises TypeError: `duration` is not a timedelta, or an amount is not a finite number
        :raises ClusterStateError: no broker is running
        :raises WaitTimeoutError: the brokers did not finish in time; the message says what is left
        """
        __tracebackhide__ = True
        duration_ms = duration_ms_of(duration, seconds=seconds, minutes=minutes, hours=hours, days=days)
        looks, absent = self._look(timeout_s)
        advance = {"began_ms": _now_ms(looks), "duration_ms": duration_ms, "silent_members": sorted(absent)}
        self._settle("time_apply", {"advance": advance}, timeout_s)
        # Only now: groups that have just become empty, and the markers of aborted transactions, are aged as well.
        marks = self._settle("time_mark", {}, timeout_s)
        advance |= {"stored_by_ms": _now_ms(marks), "log_ends": _log_ends(marks.values())}
        self._settle("time_apply", {"advance": advance}, timeout_s, after_ms=_now_ms(marks))

    def end_dead_sessions(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Removes the group members and aborts the transactions of clients whose connections are closed, as after a
        program was killed. Nothing else gets older.

        :param timeout_s: how long to wait for each step, in seconds
        :raises ClusterStateError: no broker is running
        :raises WaitTimeoutError: the brokers did not finish in time; the message says what is left
        """
        __tracebackhide__ = True
        looks, absent = self._look(timeout_s)
        members = [member for member, state in absent.items() if state == "closed"]
        producers = dict.fromkeys(closed_producers(looks.values()), _now_ms(looks))
        if producers or members:
            self._settle("time_apply", {"dead_members": members, "dead_producers": producers}, timeout_s)

    def forget(self) -> None:
        """Gives everything its real age again. What was deleted or has expired stays so."""
        self._cluster.control.call("time_forget")

    def _look(self, timeout_s: float) -> tuple[Results, dict[tuple[str, str], str]]:
        def look() -> tuple[Results, dict[tuple[str, str], str]] | NotYet:
            looks = self._ask("time_look", {})
            if isinstance(looks, NotYet):
                return looks
            absent, unknown = absent_members(looks.values())
            if unknown:
                return _not_yet([f"member {member} of group {group} has sent nothing yet" for group, member in unknown])
            return looks, absent

        return wait_for(look, "the brokers to know which clients are gone", timeout_s)

    def _settle(self, command: str, arguments: dict[str, Any], timeout_s: float, after_ms: int = 0) -> Results:
        """Repeats a step until the brokers have finished it. With `after_ms`, whatever the test does next gets a later
        timestamp than that.
        """

        def look() -> Results | NotYet:
            results = self._ask(command, arguments)
            return results if isinstance(results, NotYet) or _now_ms(results) > after_ms else NotYet("the clock stands")

        return wait_for(look, "the effects of the moved time", timeout_s)

    def _ask(self, command: str, arguments: dict[str, Any]) -> Results | NotYet:
        results = self._cluster.control.call(command, arguments)
        if not results:
            raise ClusterStateError("time cannot move while no broker runs; start or resume one first")
        reasons = unfinished(results)
        return _not_yet(reasons) if reasons else results


class AsyncMovedTime(Twin[MovedTime]):
    """`MovedTime` for async code."""

    advance = awaitable(MovedTime.advance)
    end_dead_sessions = awaitable(MovedTime.end_dead_sessions)


def duration_ms_of(duration: timedelta | None, **parts: float) -> int:
    """Converts a duration to milliseconds.

    :raises TypeError, ValueError: it is no duration by which time can move
    """
    if duration is not None and not isinstance(duration, timedelta):
        raise TypeError(f"name the unit, as in advance(seconds={duration!r}), or pass a timedelta")
    for unit, amount in parts.items():
        if not isinstance(amount, int | float) or not math.isfinite(amount):
            raise TypeError(f"{unit} must be a finite number, not {amount!r}")
    total_s = sum(amount * timedelta(**{unit: 1}).total_seconds() for unit, amount in parts.items())
    total_s += 0 if duration is None else duration.total_seconds()
    if total_s <= 0:
        raise ValueError(f"time moves only forward, as in advance(seconds=46) or advance(days=8), not by {total_s:g} s")
    return max(1, round(min(total_s * 1000, _FOREVER_MS)))


def unfinished(results: Results) -> list[str]:
    """Returns the reasons why the brokers must be asked again. A broker that is down is only replaced in its roles once
    it is fenced.
    """
    newest = max(results.values(), key=lambda result: result["metadata_offset"])
    reasons = [
        f"broker {broker} does not answer, and is not fenced" for broker in newest["unfenced"] if broker not in results
    ]
    for broker, result in results.items():
        if broker in newest["unfenced"]:
            reasons += [f"broker {broker}: {reason}" for reason in result["waiting"]]
            if result["metadata_offset"] < newest["metadata_offset"]:
                reasons.append(f"broker {broker} lacks the newest metadata")
    return reasons


def _log_ends(marks: Iterable[Mapping[str, Any]]) -> dict[str, list[int]]:
    """Returns the end of each log according to its leader, or else to the replica that has most."""
    ends = sorted((log, end) for mark in marks for log, end in mark["log_ends"].items())
    return {log: end for log, (_, *end) in ends}


def _now_ms(results: Results) -> int:
    now_ms: int = max(result["now_ms"] for result in results.values())
    return now_ms


def _not_yet(reasons: list[str]) -> NotYet:
    more = [f"{len(reasons) - _REASONS_SHOWN_MAX} more"] if len(reasons) > _REASONS_SHOWN_MAX else []
    return NotYet("; ".join((*reasons[:_REASONS_SHOWN_MAX], *more)))
