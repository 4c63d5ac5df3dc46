"""Decides how many jobs a share consumer takes, who gets them, and when it talks to the broker. Pure.

A job that waits in this consumer could have been done by another worker. So the consumer asks for jobs only for callers
that wait, plus as many as it has just finished within `PACE_WINDOW_MS`, and returns those that nobody begins. While it
has prefetched jobs, outcomes are sent together with the next request for jobs: a message costs more than a short job.
For the same reason, accepts wait for each other while jobs arrive in quick succession.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Final

from ...proto import records_pb2 as pb
from ...proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from .session import Changes, Delivery, Session

PACE_WINDOW_MS: Final = 80
LINGER_MS: Final = 80
"""The longest time that an outcome waits for others."""
UNCLAIMED_MS: Final = 150
"""A job that no caller waits for is returned after this time."""
CLAIMED_MS: Final = 1000
"""A job that its caller does not collect is returned after this time, as when its event loop is blocked."""


@dataclass(slots=True, eq=False)
class Taker:
    """One call of `poll`."""

    holder: object  # its thread or task
    wake: Callable[[], object]
    is_woken: bool = False
    waits_since_ms: int | None = None
    taken: Delivery | None = None


class ShareCore:
    """The jobs of one share consumer. The arguments are those of `ShareConsumerArguments`.

    New jobs come from the current session. Earlier ones last until their jobs in work have outcomes.
    """

    def __init__(self, *, concurrency: int | None, max_prefetch: int, job_timeout_ms: float) -> None:
        self.changes = Changes()
        self.current: Session | None = None
        self.sessions: list[Session] = []
        self._concurrency = concurrency
        self._job_timeout_ms = job_timeout_ms
        self._ready: deque[Delivery] = deque()
        self._takers: dict[Taker, None] = {}  # those that wait, in order
        self._in_work: dict[object, Delivery] = {}  # by holder, unless `concurrency` is set
        self._timed: dict[Delivery, None] = {}  # in work and not timed out, oldest first
        self._finished_ms: deque[int] = deque(maxlen=max_prefetch)  # when short jobs were finished, less pauses
        self._paused_ms = 0  # all time without work in which a caller waited for the broker
        self._settled_at_ms = 0
        self._will_ask_again = False

    # --- callers ---------------------------------------------------------------------------------------------------

    def take(self, taker: Taker, now_ms: int) -> Delivery | None:
        """Returns a job. Without one, the taker waits until it calls this again, or `give_up`.

        :raises IllegalStateError: its thread or task has a job without an outcome, and `concurrency` is not set
        """
        if (earlier := self._in_work.get(taker.holder)) is not None:
            raise IllegalStateError(
                f"the job {earlier} has no outcome yet; use `with job:`, or call accept(), release() or reject(). To "
                "hand jobs to other threads or tasks, set concurrency"
            )
        self._takers[taker] = None
        taker.is_woken = False
        if taker.waits_since_ms is None:
            taker.waits_since_ms = now_ms
        self._return_stale(now_ms)
        if not self._ready or self._free == 0:
            return None
        del self._takers[taker]
        self._will_ask_again = False
        if not self._in_work:  # a slow broker must not look like slow work, or prefetching could never grow
            self._paused_ms += now_ms - max(taker.waits_since_ms, self._settled_at_ms)
        delivery = taker.taken = self._ready.popleft()
        delivery.begun_ms = now_ms
        delivery.holder = taker.holder if self._concurrency is None else object()
        self._in_work[delivery.holder] = delivery
        self._timed[delivery] = None
        delivery.session.begin(delivery)
        return delivery

    def give_up(self, taker: Taker, *, will_ask_again: bool = False) -> bool:
        """Ends a taker's wait. Returns False if it was not waiting.

        With `will_ask_again`, one job is prefetched for the next call, whose timeout may be too short to fetch one.
        """
        if taker not in self._takers:
            return False
        del self._takers[taker]
        self._will_ask_again = will_ask_again
        return True

    def settle(self, delivery: Delivery, outcome: pb.Outcome.ValueType, reason: str, now_ms: int) -> None:
        """Ends the work on a job. Only the first outcome counts."""
        if self._in_work.get(delivery.holder) is not delivery:
            return
        if delivery.outcome is None:
            delivery.outcome = outcome
            if now_ms - delivery.begun_ms <= PACE_WINDOW_MS and not delivery.job.is_last_attempt:
                self._finished_ms.append(now_ms - self._paused_ms)
            if self._ready:
                lingers = outcome != pb.RETURN
            else:
                lingers = outcome == pb.ACCEPT and self._is_streaming(delivery, now_ms)
            by_ms = now_ms + LINGER_MS if lingers else now_ms
            delivery.session.acknowledge(delivery, outcome, reason, now_ms, by_ms)
        self._settled_at_ms = now_ms
        self._timed.pop(delivery, None)
        del self._in_work[delivery.holder]

    def _is_streaming(self, delivery: Delivery, now_ms: int) -> bool:
        """Returns True if another job will probably arrive soon, and the accept of this one may wait for it."""
        # A retry may keep other jobs back until its accept arrives. A crash would archive a last attempt.
        is_plain = delivery.job.delivery_count <= 1 and not delivery.job.is_last_attempt
        return is_plain and delivery.session.credit > 0 and now_ms - self._settled_at_ms < LINGER_MS

    def hurry(self, now_ms: int) -> None:
        """Sends the outcomes without delay, because a caller waits for them to be stored."""
        for session in self.sessions:
            if session.has_unsent:
                session.send_by_ms = now_ms

    def to_wake(self, *, every: bool = False) -> list[Taker]:
        """Returns the takers for which there is a job now, or all that wait."""
        if not self._takers:
            return []
        count = len(self._takers) if every else min(len(self._ready), self._claims)
        takers = [taker for taker in islice(self._takers, count) if not taker.is_woken]
        for taker in takers:
            taker.is_woken = True
        return takers

    def revoke_all(self, error: KafkaError, now_ms: int) -> None:
        """Releases the jobs that are still in work."""
        for delivery in list(self._timed):
            self._revoke(delivery, error, now_ms)

    # --- streams ---------------------------------------------------------------------------------------------------

    def open(self, now_ms: int) -> Session:
        """Makes a new session the current one."""
        self.retire(now_ms)
        self.current = Session(self.changes)
        self.sessions.append(self.current)
        return self.current

    def retire(self, now_ms: int) -> None:
        """Takes no more jobs from the current session, and returns those that were not begun."""
        if self.current is not None:
            self.current.stop(now_ms)
        self.current = None
        while self._ready:
            _return(self._ready.popleft(), now_ms)
        self.hurry(now_ms)

    def receive(self, session: Session, response: pb.TakeJobsResponse, now_ms: int) -> None:
        for result in response.results:
            session.confirm(result)
        for job in response.jobs:
            delivery = session.arrive(job, now_ms)
            if session is not self.current:
                _return(delivery, now_ms)
            elif job.is_last_attempt and len(self._ready) >= (self._free or self._claims):
                self._finished_ms.clear()  # if this process died, a job that it never began would be archived
                _return(delivery, now_ms)
            else:
                self._ready.append(delivery)
        if response.stopped:
            session.credit = 0

    def end(self, session: Session, error: KafkaError) -> None:
        """Ends a session whose stream has ended."""
        if session is self.current:
            self.current = None
            self._ready.clear()
        if session in self.sessions:
            self.sessions.remove(session)
            session.end(error)

    def requests(self, now_ms: int) -> list[tuple[Session, pb.TakeJobsRequest]]:
        """Does what is due, and returns what must be sent now."""
        self._return_stale(now_ms)
        while self._timeout_at_ms <= now_ms:
            error = KafkaTimeoutError(f"the work took longer than job_timeout_ms ({self._job_timeout_ms:g})")
            self._revoke(next(iter(self._timed)), error, now_ms)
        requests = []
        for session in self.sessions:
            take, is_urgent = self._shortfall(now_ms) if session is self.current else (0, False)
            if is_urgent or session.send_by_ms <= now_ms:
                requests.append((session, session.request(take)))
        return requests

    def due_at_ms(self, now_ms: int) -> float:
        """Returns when `requests` must be called next."""
        if self._shortfall(now_ms)[1]:
            return now_ms
        due_ms = min(self._return_at_ms, self._timeout_at_ms)
        for session in self.sessions:
            due_ms = min(due_ms, session.send_by_ms)
        return due_ms

    def is_covered_by(self, step_at_ms: float) -> bool:
        """Returns True if jobs are in stock, and nothing can be due before this time.

        It saves calling `due_at_ms` for each job. It only checks bounds, so False does not mean that anything is due.
        """
        ready = self._ready
        if not ready or self.current is None or ready[0].arrived_ms + UNCLAIMED_MS < step_at_ms:
            return False
        for session in self.sessions:
            if session.send_by_ms < step_at_ms:
                return False
        claims_max = len(self._takers) + 1
        wanted_max = len(self._finished_ms) + (self._concurrency or claims_max)
        if _is_low(len(ready) + self.current.credit, claims_max, wanted_max):
            return False
        return not self._timed or step_at_ms <= self._timeout_at_ms

    @property
    def has_stock(self) -> bool:
        return bool(self._ready)

    # --- how many --------------------------------------------------------------------------------------------------

    @property
    def _free(self) -> int | None:
        return None if self._concurrency is None else self._concurrency - len(self._in_work)

    @property
    def _claims(self) -> int:
        """The number of jobs that callers would begin now."""
        free = self._free
        callers = len(self._takers) or int(self._will_ask_again)
        return callers if free is None else min(free, callers)

    def _shortfall(self, now_ms: int) -> tuple[int, bool]:
        """Returns how many more jobs to ask for, and whether that is worth a request of its own."""
        if self.current is None:
            return 0, False
        finished = self._finished_ms
        waiting = next(iter(self._takers), None)
        if waiting is not None and waiting.waits_since_ms is not None and not self._in_work:
            now_ms = max(waiting.waits_since_ms, self._settled_at_ms)
        while finished and finished[0] < now_ms - self._paused_ms - PACE_WINDOW_MS:
            finished.popleft()
        claims = self._claims
        stock = len(self._ready) + self.current.credit
        # A caller that hands jobs on comes back at once for each free place.
        wanted = len(finished) + ((self._free or claims) if self._takers else claims)
        missing = max(0, wanted - stock)
        return missing, missing > 0 and _is_low(stock, claims, wanted)

    @property
    def _return_at_ms(self) -> float:
        ready = self._ready
        claims = self._claims
        if not ready:
            return math.inf
        unclaimed_ms = ready[claims].arrived_ms + UNCLAIMED_MS if len(ready) > claims else math.inf
        return min(unclaimed_ms, _too_old_ms(ready[0]))

    def _return_stale(self, now_ms: int) -> None:
        ready = self._ready
        while ready and ready[0].arrived_ms + UNCLAIMED_MS <= now_ms and self._return_at_ms <= now_ms:
            index = 0 if _too_old_ms(ready[0]) <= now_ms else self._claims
            delivery = ready[index]
            del ready[index]
            self._finished_ms.clear()
            _return(delivery, now_ms)

    @property
    def _timeout_at_ms(self) -> float:
        return next(iter(self._timed)).begun_ms + self._job_timeout_ms if self._timed else math.inf

    def _revoke(self, delivery: Delivery, error: KafkaError, now_ms: int) -> None:
        """Releases a job whose work goes on. It keeps its place until the caller is done with it."""
        del self._timed[delivery]
        if delivery.outcome is None:
            delivery.outcome = pb.RELEASE
            delivery.session.finish(delivery, error)
            delivery.session.acknowledge(delivery, pb.RELEASE, str(error), now_ms, now_ms)


def _is_low(stock: int, claims: int, wanted: int) -> bool:
    """Returns True if callers would wait for jobs, now or before the response to a later request has arrived."""
    return stock < claims or stock <= wanted // 4


def _too_old_ms(delivery: Delivery) -> float:
    return delivery.arrived_ms + CLAIMED_MS


def _return(delivery: Delivery, now_ms: int) -> None:
    delivery.session.acknowledge(delivery, pb.RETURN, "", now_ms, now_ms)
