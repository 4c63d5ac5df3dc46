"""What the connections at the gRPC port hold: calls, their requests, and unread responses.

gRPC accepts responses whether or not the client reads them. So a connection with too many unread ones must wait before
the next one is read from the log, and so must a user. `memory_guard.py` counts calls and messages, and
`connection_watch.py` what is still arriving.
"""

import asyncio
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator
from contextlib import asynccontextmanager
from functools import partial
from time import monotonic
from typing import Any, Final
from weakref import WeakValueDictionary

from ...base.budget import Budget
from ...cluster.security.acls import normal_host
from ...node.process.memory_scale import MEMORY_SCALE
from ...node.process.scheduler import RunQueue
from ...proto.identifiers import GRPC_MESSAGE_BYTES_MAX, USUAL_BATCH_BYTES_MAX
from ...transport.channels import CLIENT_CALLS_MAX
from ..access.long_requests import LONG_REQUEST_SECONDS, LongRequests
from ..access.unsent_responses import UnsentResponses
from ..replication.large_responses import LargeResponses
from ..replication.slow_appends import UNPREPARED_BYTES_MAX
from .peer import peer_address

CALLS_MAX: Final = CLIENT_CALLS_MAX // 2
"""gRPC's own limit is higher, because it refuses everybody alike."""
REQUEST_BYTES_MAX: Final = 8 * GRPC_MESSAGE_BYTES_MAX
_REQUEST_BYTES_MIN: Final = 2 * (GRPC_MESSAGE_BYTES_MAX + 1024 * 1024)
"""A user's half must hold the largest message, with the frames around it."""
UNREAD_BYTES_MAX: Final = GRPC_MESSAGE_BYTES_MAX // 2
"""A connection may have this much and one more response with records unread."""
COPIES: Final = 3
"""gRPC keeps about this many of each response."""
FETCH_PARTITIONS_MAX: Final = 200_000
_FETCH_PARTITION_BYTES: Final = 1600
_CALL_BYTES: Final = 30 * 1024
_LOOK_SECONDS: Final = 0.05
_ARRIVAL_POLL_SECONDS: Final = 0.005
RESERVATION_SECONDS_MAX: Final = 5.0
"""After this time, a request that was announced and has not arrived no longer makes others wait."""


class GrpcMemory:
    """One per broker. Lives on one event loop."""

    def __init__(self, large: LargeResponses, responses: UnsentResponses | None = None) -> None:
        self.large: Final = large
        self.responses: Final = responses or UnsentResponses()
        self.calls: Final = Budget("grpc_calls", CALLS_MAX, close=GrpcConnection.abort)
        self.requests: Final = Budget(
            "grpc_requests",
            MEMORY_SCALE.of(REQUEST_BYTES_MAX, at_least=_REQUEST_BYTES_MIN),
            others_max=MEMORY_SCALE.of(REQUEST_BYTES_MAX, at_least=_REQUEST_BYTES_MIN // 2),
            close=GrpcConnection.abort,
        )
        self.fetch_partitions: Final = Budget("grpc_fetch_partitions", FETCH_PARTITIONS_MAX, close=GrpcConnection.abort)
        self.unprepared: Final = Budget[object]("grpc_unprepared_batches", 2 * MEMORY_SCALE.of(UNPREPARED_BYTES_MAX))
        self.connections: Final[dict[str, GrpcConnection]] = {}  # by peer; `ConnectionWatch` removes them
        self.expelled: Final[dict[str, str]] = {}  # peers that `ConnectionWatch` must disconnect, with the reasons
        self.decompressing: Final[WeakValueDictionary[str, asyncio.Lock]] = WeakValueDictionary()  # by user
        self.long_requests: Final = LongRequests(self.calls)
        self.limits_arrivals: Final = MEMORY_SCALE.is_reduced  # see `reserve_arrival`
        self._announced = Budget[object]("grpc_announced", MEMORY_SCALE.of(REQUEST_BYTES_MAX) // 2)
        self._waiting_producers = asyncio.Lock()
        self._waiting_producers_of: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()  # by user

    @property
    def counted_bytes(self) -> int:
        """About how much memory these budgets account for."""
        responses = self.responses.total + self.large.budget.total
        calls = _CALL_BYTES * self.calls.total + _FETCH_PARTITION_BYTES * self.fetch_partitions.total
        return responses + 2 * self.requests.total + self.unprepared.total + calls

    def take_request(self, connection: GrpcConnection, size_bytes: int) -> bool:
        """Counts a request, or returns False if it must be refused."""
        return self.requests.take(connection, connection.user, size_bytes)

    @asynccontextmanager
    async def reserve_arrival(self, user: str, size_bytes: int) -> AsyncIterator[Callable[[int], None]]:
        """Waits until an announced request may be read, and counts it while the body reads it.

        gRPC receives a whole message for each stream that is being read, so only a few may be read at a time.
        If `size_bytes` is an estimate, the body corrects it with the function that it is given.

        Only a node with a small memory limit waits, because a few hundred producers would get it killed. Elsewhere,
        senders on slow links, or hostile ones that never send, would delay all other producers for no gain.
        """
        if not self.limits_arrivals:
            yield lambda _: None
            return
        announced = self._announced
        # A user waits for its own share first, so that it cannot block the line of all users.
        async with self._waiting_producers_of.setdefault(user, asyncio.Lock()):
            await self._pause_while(user, lambda: self._has_used_its_share(user) or self._has_backlog(user))
            async with self._waiting_producers:
                await self._pause_while(user, lambda: announced.total >= announced.limit)

        reservation = object()
        reserved_bytes_max = announced.limit // 3  # so one user cannot fill it
        announced.set(reservation, user, min(size_bytes, reserved_bytes_max))

        def correct(actual_bytes: int) -> None:
            if announced.amount_of(reservation):  # it may have expired
                announced.set(reservation, user, min(actual_bytes, reserved_bytes_max))

        expiry = asyncio.get_running_loop().call_later(RESERVATION_SECONDS_MAX, announced.release, reservation)
        try:
            yield correct
        finally:
            expiry.cancel()
            announced.release(reservation)

    async def _pause_while(self, user: str, must_wait: Callable[[], bool]) -> None:
        if must_wait():
            self.requests.report("paused", user)
        while must_wait():  # noqa: ASYNC110 - only the first in a line polls
            await asyncio.sleep(_ARRIVAL_POLL_SECONDS)

    def _has_used_its_share(self, user: str) -> bool:
        """Shares shrink as users compete, so that some is left for the next one. Everybody may reserve once."""
        return self._announced.held_by(user) > 0 and self._announced.available(user) <= 0

    def _has_backlog(self, user: str) -> bool:
        """Returns True if requests pile up while batches of this user wait to be checked.

        A user without such batches does not wait, because other users may keep their memory for as long as they like.
        """
        if not self.unprepared.held_by(user):
            return False
        return self.requests.total > MEMORY_SCALE.of(REQUEST_BYTES_MAX) // 4

    def of(self, peer: str) -> GrpcConnection:
        """Returns the connection that gRPC calls `peer`."""
        connection = self.connections.get(peer)
        if connection is None:
            connection = self.connections[peer] = GrpcConnection(self, peer)
        return connection

    def identify(self, peer: str, user: str) -> None:
        """Notes the user of a connection.

        What a connection holds counts for the user of its last call, and before that for its address.
        """
        self.of(peer).user = user

    def expel(self, peer: str) -> None:
        self.of(peer).abort("it keeps calls open although their login has ended")


class GrpcConnection:
    """Implements `gateway.memory.Memory`. The limits hold only if nothing is awaited between `admit` and `hold`."""

    def __init__(self, memory: GrpcMemory, peer: str) -> None:
        host, port = peer_address(peer)
        self.peer: Final = peer
        self.address: Final = normal_host(host), port
        self.user = self.address[0]
        self.is_expelled = False
        self.message_bytes = 0  # that have come out of gRPC since `ConnectionWatch` last looked
        self.overhead_bytes = 0  # the most that an ordinary client has sent besides them
        self._memory = memory
        self._unread_bytes = 0  # of records
        self._waiting: dict[asyncio.Future[None], None] = {}
        self._read_at = 0.0

    def abort(self, reason: str) -> None:
        """Asks for the connection to be closed, which takes a moment.

        The socket for local operators has no port, and stays.
        """
        if self.address[1]:
            self.is_expelled = True
            self._memory.expelled[self.peer] = reason

    def idle_since(self) -> float:
        return self._read_at

    async def run_timed(
        self, work: Callable[[Any], Coroutine[Any, Any, Any]], argument: object, run_queue: RunQueue | None = None
    ) -> Any:
        """Runs `work`, and pauses the user after each of its steps that blocks the event loop for long.

        The time of each step is charged to `run_queue`. Work with records has none.
        """
        return await self._timed(work(argument), run_queue)

    @types.coroutine
    def _timed(self, work: Coroutine[Any, Any, Any], run_queue: RunQueue | None) -> Generator[Any, Any, Any]:
        step: Callable[[Any], Any] = work.send
        value = None
        while True:
            began = monotonic()
            try:
                awaited = step(value)
            except StopIteration as end:
                return end.value
            finally:
                value = None  # an exception would keep this frame, and the frame the exception
                seconds = monotonic() - began
                if run_queue is not None:
                    run_queue.charge(seconds)
                if seconds > LONG_REQUEST_SECONDS:
                    self._memory.long_requests.pause_after(self.user, seconds, asyncio.get_running_loop().time())
            try:
                step = work.send
                value = yield awaited
            except BaseException as error:  # noqa: BLE001 - it is thrown into `work`
                step = work.throw
                value = error

    async def wait_for_turn(self) -> None:
        """Returns when the user's pause is over. Until then, no further request of it may be read."""
        until = self._memory.long_requests.paused_until.get(self.user)
        if until is not None and (seconds := until - asyncio.get_running_loop().time()) > 0:
            await asyncio.sleep(seconds)

    def count_unsent(self, change: int) -> None:
        """Adds to the memory that its unread responses take."""
        responses = self._memory.responses
        if change < 0 or not responses.amount_of(self):
            self._read_at = asyncio.get_running_loop().time()
        if change < 0 or not self.is_expelled:
            responses.add(self, self.user, change)
            responses.settle()

    @property
    def is_full(self) -> bool:
        return self._unread_bytes >= UNREAD_BYTES_MAX or self.is_expelled or self._memory.responses.is_full(self.user)

    async def admit(self) -> None:
        """Returns once the connection and its user may have another response with records."""
        while self.is_full:
            if self._unread_bytes < UNREAD_BYTES_MAX and not self.is_expelled:
                await self._memory.responses.wait_for_turn(self.user)
                continue
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting[future] = None
            try:
                await future
            finally:
                self._waiting.pop(future, None)

    async def until_free(self, size_bytes: int) -> None:
        """Returns when a response of this size may be made."""
        large = self._memory.large
        await self.admit()
        while size_bytes > max(USUAL_BATCH_BYTES_MAX, large.free_for(self.user) - large.reserved_bytes):
            large.make_room(self.user)
            await asyncio.sleep(_LOOK_SECONDS)
            await self.admit()

    def reserve(self, size_bytes: int) -> Callable[[], None]:
        """Counts a response that is not there yet. Call the result once, when it has arrived or will not."""
        large_bytes = COPIES * size_bytes if size_bytes > USUAL_BATCH_BYTES_MAX else 0
        self._count(size_bytes, 1)
        self._memory.large.reserved_bytes += large_bytes

        def release() -> None:
            self._count(size_bytes, -1)
            self._memory.large.reserved_bytes -= large_bytes

        return release

    def hold(self, size_bytes: int) -> Callable[[], None]:
        """Counts the records of a response. Call the result once, when it has been sent or its connection is gone."""
        self._count(size_bytes, 1)
        key = object()
        if size_bytes > USUAL_BATCH_BYTES_MAX:
            disconnect = partial(self.abort, "it does not read a large response, and others wait for memory")
            self._memory.large.hold(key, COPIES * size_bytes, disconnect, self.user)

        def release() -> None:
            self._count(size_bytes, -1)
            self._memory.large.release(key)

        return release

    def _count(self, size_bytes: int, sign: int) -> None:
        """Counts one copy of the records; `MemoryGuard` counts the others. Large ones have a limit of their own."""
        self._unread_bytes += sign * size_bytes
        self.count_unsent(sign * min(size_bytes, USUAL_BATCH_BYTES_MAX))
        if sign < 0:  # the waiting calls check again, in order
            waiting, self._waiting = self._waiting, {}
            for future in waiting:
                if not future.done():
                    future.set_result(None)
