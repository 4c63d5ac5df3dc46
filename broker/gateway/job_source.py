"""Takes jobs from one leader for one stream.

A client asks for a number of jobs, but the broker does not know which leader has them. So leaders that had enough last
time are asked one after another, without a wait. At each other leader one request waits. If that brings jobs which are
not wanted any more, they are returned at once, and their delivery does not count. That leader then takes turns, too.
"""

import asyncio
import uuid
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from ...proto.errors import ErrorCode, KafkaError, RequestTimedOutError, ShareSessionNotFoundError
from ...proto.forwarding_pb2 import ForwardedAcknowledgement, ForwardedPartition, ForwardedRequest, ForwardedResponse
from ...proto.identifiers import BrokerId
from ...proto.records_pb2 import RETURN, Job
from ..peers.forwarder import requester_message
from ..peers.links import Link, Links, ask
from ..peers.routing import peer_backoff
from .caller import Caller
from .memory import RESPONSE_BYTES, reserved
from .outbox import Outbox

TAKE_MAX: Final = 500
"""Jobs in one request to a leader."""
_WAIT_MS: Final = 10_000
_RESPONSE_MS: Final = 30_000
"""A request that times out interrupts the session. A dead leader shows in the metadata sooner."""
_ACKNOWLEDGE_MS: Final = 20_000
"""Less than the SDK waits before it gives up the stream, and with it the jobs of all other leaders."""
_TURN_SECONDS: Final = 0.1
"""A leader that hangs keeps the others waiting for no longer than this."""
_LARGE_WAIT_MS: Final = 100
"""For a large record, which another member may be looking at just now. Its memory is reserved during the wait."""
_WARN_AFTER_SECONDS: Final = 5.0


def acknowledge_timeout_ms(links: Links) -> int:
    """Returns how long a leader may take to store an acknowledgement, which is longer on a slow network."""
    return int(_ACKNOWLEDGE_MS * links.timeout_factor)


class Session(NamedTuple):
    """A share session at a leader. It ends with its link, and the next one takes over its locks."""

    link: Link
    session_id: str


class Taker(Protocol):
    """The stream that the jobs are for."""

    caller: Caller
    outbox: Outbox
    turns: asyncio.Lock
    group_id: str
    member_id: str
    generation: int
    renews_locks: bool

    @property
    def leader_count(self) -> int: ...

    def deliver(self, source: JobSource, jobs: Sequence[Job]) -> None: ...

    def held_from(self, source: JobSource) -> list[ForwardedAcknowledgement]: ...


class JobSource:
    """`run` goes on until it is cancelled, or raises an error that the client must hear of."""

    def __init__(self, taker: Taker, links: Links, leader: BrokerId) -> None:
        self._taker = taker
        self._links = links
        self._leader = leader
        self._partitions: Sequence[ForwardedPartition] = ()
        self._confirmed_partitions: Sequence[ForwardedPartition] = ()  # those that the leader has for the session
        self._session: Session | None = None
        self._opening = asyncio.Lock()
        self._has_backlog = True
        self._takes = 0
        self._open_take = 0  # the number of the take whose jobs have not arrived
        self._large_bytes = 0  # the size of a record that the leader has kept back
        self._problems: dict[str, float] = {}  # since when each has lasted; infinite once the client was warned

    def set_partitions(self, partitions: Sequence[ForwardedPartition]) -> None:
        """Tells the leader of changed partitions or leader epochs, and claims the jobs that the client has there."""
        if partitions == self._partitions:
            return
        had_partitions = bool(self._partitions)
        self._partitions = partitions
        if partitions and had_partitions:  # `run` sends the first ones
            self._links.spawn(self._send_partitions())
        elif self._session is not None:
            self._session.link.tell(self._open_request(self._session))

    async def _send_partitions(self) -> None:
        """Tries until the leader has the partitions and claims. `run` does nothing while the client wants no jobs."""
        backoff = peer_backoff()
        while self._partitions:
            try:
                await self._open()
                return
            except KafkaError as error:
                if not error.retriable:  # the client hears of it with its next request
                    return
            await backoff.pause()

    def close(self, *, is_interrupted: bool) -> None:
        """Releases all jobs that were taken here, unless the cluster has interrupted the stream. Those that are still
        on their way here lose no attempt."""
        self._partitions = ()
        self._end_session(is_interrupted=is_interrupted)

    def _end_session(self, *, is_interrupted: bool = True) -> None:
        session, self._session = self._session, None
        if session is not None:
            request = ForwardedRequest(close_session=session.session_id, lost_take=self._open_take)
            request.is_interrupted = is_interrupted
            session.link.tell(request)

    def give_back(self, jobs: Sequence[Job]) -> None:
        """Gives back jobs that the client has not seen. Their delivery does not count."""
        if self._session is not None:  # otherwise the next session does not keep them
            request = ForwardedRequest(acknowledge=ForwardedRequest.Acknowledge(session_id=self._session.session_id))
            for record in (job.record for job in jobs):
                request.acknowledge.acknowledgements.add(
                    topic=record.topic, partition=record.partition, offset=record.offset, outcome=RETURN
                )
            self._session.link.tell(request)

    async def acknowledge(self, request: ForwardedRequest, timeout_ms: int) -> Sequence[int]:
        """Returns an error code for each acknowledgement.

        :raises KafkaError: they have all failed.
        """
        session = await self._open()
        request.acknowledge.session_id = session.session_id
        try:
            return (await ask(session.link, request, timeout_ms)).error_codes
        except ShareSessionNotFoundError:
            if self._session is session:
                self._end_session()
            raise

    async def run(self) -> None:
        backoff = peer_backoff()
        while True:
            try:
                await self._open()  # at once, to take over the locks of an earlier session
                await self._taker.outbox.until_jobs_are_wanted()
                max_bytes = await self._taker.caller.before_fetch(RESPONSE_BYTES)
                await self._taker.caller.memory.until_free(0)
                session = await self._open()
                if room_bytes := self._large_bytes:
                    await self._take_large(session, max_bytes, room_bytes)
                elif self._has_backlog and self._taker.leader_count > 1:
                    await self._take_in_turn(session, max_bytes)
                else:
                    self._taker.deliver(self, await self._take(session, max_bytes, _WAIT_MS))
                backoff.reset()
            except KafkaError as error:
                if not error.retriable:
                    raise
                if isinstance(error, RequestTimedOutError | ShareSessionNotFoundError):
                    self._end_session()  # it may hold jobs that never arrived
                self._note_problems([f"broker {self._leader} gives no jobs: {error}"])
                await backoff.pause()

    async def _open(self) -> Session:
        """Returns the session, once the leader has its partitions. It opens one if there is none on a live link."""
        async with self._opening:
            if not self._partitions:
                raise ShareSessionNotFoundError
            link = self._links.to(self._leader)
            session = self._session
            if session is None or session.link is not link:
                session = self._session = Session(link, uuid.uuid4().hex)
                self._confirmed_partitions = ()
            partitions = self._partitions
            if partitions is not self._confirmed_partitions:
                try:
                    await ask(link, self._open_request(session), acknowledge_timeout_ms(self._links))
                except KafkaError:
                    self._end_session()
                    raise
                self._confirmed_partitions = partitions
            return session

    def _open_request(self, session: Session) -> ForwardedRequest:
        request = ForwardedRequest.OpenSession(
            session_id=session.session_id,
            group_id=self._taker.group_id,
            member_id=self._taker.member_id,
            partitions=self._partitions,
            user=self._taker.caller.memory.user,
            broker_id=self._links.broker_id,
            generation=self._taker.generation,
            kept=self._taker.held_from(self),
            renews_locks=self._taker.renews_locks,
        )
        requester = requester_message(self._taker.caller.view.partitions.requester)
        return ForwardedRequest(open_session=request, requester=requester)

    async def _take_large(self, session: Session, max_bytes: int, room_bytes: int) -> None:
        async with reserved(self._taker.caller.memory, room_bytes):
            jobs = await self._take(session, max_bytes, _LARGE_WAIT_MS)
        self._taker.deliver(self, jobs)

    async def _take_in_turn(self, session: Session, max_bytes: int) -> None:
        turns = self._taker.turns
        has_turn = True

        def end_turn() -> None:
            nonlocal has_turn
            if has_turn:
                has_turn = False
                turns.release()

        await turns.acquire()
        timer = None
        try:
            await self._taker.outbox.until_jobs_are_wanted()
            timer = asyncio.get_running_loop().call_later(_TURN_SECONDS, end_turn)
            self._taker.deliver(self, await self._take(session, max_bytes, 0))
        finally:
            end_turn()
            if timer is not None:
                timer.cancel()

    async def _take(self, session: Session, max_bytes: int, max_wait_ms: int) -> Sequence[Job]:
        count = min(self._taker.outbox.credit, TAKE_MAX)
        if not count:  # another leader has delivered during the wait for the quota
            return ()
        self._open_take = self._takes = self._takes + 1
        take = ForwardedRequest.Take(
            session_id=session.session_id,
            max_records=count,
            max_bytes=max_bytes,
            max_wait_ms=max_wait_ms,
            record_bytes_max=self._large_bytes or RESPONSE_BYTES,
            number=self._takes,
        )
        response = await ask(session.link, ForwardedRequest(take=take), max_wait_ms + _RESPONSE_MS)
        self._open_take = 0
        self._large_bytes = response.too_large_bytes
        self._has_backlog = len(response.jobs) >= count
        self._report(response)
        return list(response.jobs)  # each pass over the message would make new objects

    def _report(self, response: ForwardedResponse) -> None:
        for warning in response.warnings:
            self._taker.outbox.add_warning(warning)
        if response.failures or self._problems:
            errors = [(failure, ErrorCode.of(failure.error_code)) for failure in response.failures]
            self._note_problems(
                [f"{failure.topic}-{failure.partition} gives no jobs: {error.message}" for failure, error in errors]
            )

    def _note_problems(self, problems: Sequence[str]) -> None:
        """Warns the client once about each lasting problem. Most are brief, while a leader or coordinator moves."""
        now_s = asyncio.get_running_loop().time()
        self._problems = {problem: self._problems.get(problem, now_s) for problem in problems}
        for problem, since_s in self._problems.items():
            if now_s - since_s >= _WARN_AFTER_SECONDS:
                self._problems[problem] = float("inf")
                self._taker.outbox.add_warning(f"{problem}; the broker keeps trying")
