"""The registry's state in a log that any number of instances write to, without a leader.

A writer reads to the end, decides, and appends one record that counts only at the offset that it expected. If another
one was faster, it decides again. Readers ask for the end first, so they see all that any instance has acknowledged.
"""

import asyncio
import logging
import math
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from random import Random, SystemRandom
from typing import Any, Final

from ..base.background import keep_running
from ..transport.cancellation import end_tasks
from .audit import Author, log_registry_change
from .decision import Decision
from .errors import Code, RegistryError
from .follower import Follower
from .log import Log, LogError, LogRestoredError, UnusableTopicError
from .records import Item, decode_value, encode
from .sizes import STORED_BYTES_MAX
from .state import DEFAULT_LEVEL, State

logger = logging.getLogger(__name__)

LEASE_S: Final = 0.125
"""For this long after it has asked for the log's end, an instance serves known ids without asking again. A hard delete
that ends an id waits as long before it is acknowledged, so every lease that began before it is over by then. This needs
only clocks that run equally fast. Shorter leases cost look-ups more requests to the broker."""
_RENEW_S: Final = 0.025  # a request this close to the end of the lease has it renewed, so that later ones need not wait
_LEASE_MARGIN_S: Final = 0.005  # the clocks of event loops are coarse
_RECENT_WAIT_S: Final = 0.5
_UPKEEP_S: Final = 1.0
_BACKOFF_S_MAX: Final = 0.1
_TOMBSTONES_MAX: Final = 1000
_NEARLY_FULL: Final = 0.8  # as in deploy/samples/registry-alerts.yml
_NOBODY: Final = Author()
COUNTERS: Final = ("writes", "write_conflicts", "odd_records", "void_records", "reloads", "warnings")


class Store:
    """One instance's view of the registry. `timeout_s` limits each read and write."""

    def __init__(
        self,
        log: Log,
        *,
        timeout_s: float = 10.0,
        default_level: str = DEFAULT_LEVEL,
        refuses_wrong_values: bool = True,
        bytes_max: int = STORED_BYTES_MAX,
        user_bytes_max: int | None = None,
        random: Random | None = None,
    ) -> None:
        self._log = log
        self._timeout_s = timeout_s
        self._default_level = default_level
        self._refuses_wrong_values = refuses_wrong_values
        self._random = random or SystemRandom()
        self._follower: Follower | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._write_lock = asyncio.Lock()
        self._sync_lock = asyncio.Lock()
        self._syncs_begun = self._last_good_sync = 0
        self._lease_end = -math.inf
        self._wants_lease = asyncio.Event()
        self._last_error = ""
        self.bytes_max = bytes_max
        """Writes that would raise `stored_bytes` above this are refused. Loading is not limited."""
        self._user_bytes_max = user_bytes_max or bytes_max // 4
        self.counters = Counter(dict.fromkeys(COUNTERS, 0))
        """Totals since the start, by the names in `COUNTERS`."""
        self.is_reachable = False
        """Whether the last attempt to read to the end of the log has succeeded. There is one about every second."""
        self.problem: str | None = None
        """Why the topic can no longer be used. Reads are then served from memory, and writes are refused."""

    @property
    def is_loaded(self) -> bool:
        """Whether `start` has succeeded."""
        return self._follower is not None

    @property
    def cluster_id(self) -> str:
        """The id of the cluster that has the log. It is empty before `start`."""
        return "" if self._follower is None else self._follower.info.cluster_id

    @property
    def state(self) -> State:
        """What has been read so far. Do not keep it across an `await`."""
        return self._following().replay.state

    @property
    def stored_bytes(self) -> int:
        """An estimate of the memory that versions, settings and contexts take."""
        return self.state.stored_bytes if self.is_loaded else 0

    def counts(self) -> dict[str, int]:
        """Returns the numbers of `subjects`, `versions` and `schemas`, including soft-deleted ones."""
        state = self.state if self.is_loaded else State()
        versions = sum(map(len, state.subjects.values()))
        return {"subjects": len(state.subjects), "versions": versions, "schemas": state.id_count}

    async def start(self) -> None:
        """Opens the log and reads it. After an error, it can be called again.

        :raises UnusableTopicError: trying again will not help
        :raises KafkaError, LogError: the cluster cannot be reached, or refuses
        """
        info = await self._log.open()
        follower = Follower(
            self._log, info, self._default_level, self.counters, refuses_wrong_values=self._refuses_wrong_values
        )
        await follower.load()
        self._follower = follower
        self.is_reachable = True
        self._tasks = [
            keep_running(follower.run, name="follow-topic"),
            keep_running(self._keep_up, name="upkeep"),
            keep_running(self._renew_lease, name="renew-lease"),
        ]

    async def close(self) -> None:
        """Stops reading, and closes the log."""
        await end_tasks(*self._tasks)
        await self._log.close()

    def is_nearly_full(self) -> bool:
        """Returns True if an operator should make room, because new schemas will soon be refused."""
        return self.stored_bytes > _NEARLY_FULL * self.bytes_max

    async def current(self) -> State:
        """Returns a state with every change that was acknowledged before this call.

        :raises RegistryError: the state cannot be brought up to date
        """
        if self.problem is None:
            async with self._deadline("The registry could not read its topic"):
                with suppress(UnusableTopicError):  # memory may now hold the only copy, which must be exportable
                    await self._sync()
        return self.state

    async def recent(self) -> State:
        """Returns a state that has no hard-deleted id, but may lack new ones. If the cluster is slow or down, it
        returns what is known: consumers need their schemas even then.
        """
        now = asyncio.get_running_loop().time()
        if now < self._lease_end:
            if now >= self._lease_end - _RENEW_S:
                self._wants_lease.set()
        elif self.is_reachable:
            try:
                async with asyncio.timeout(_RECENT_WAIT_S):
                    await self._sync(lease_until=now)
            except TimeoutError, UnusableTopicError:
                self.is_reachable = False
        return self.state

    async def write(self, decide: Callable[[State], Decision], author: Author = _NOBODY) -> Any:
        """Carries out what `decide` returns for the newest state, logs the change, and returns the response.

        :raises RegistryError: from `decide`; or a time-out, after which the change may or may not be made
        """
        try:
            async with self._deadline("The change may or may not have been stored"), self._write_lock:
                while (decision := await self._commit_and_log(decide, author)).is_preparation:
                    pass
        except UnusableTopicError as error:
            raise RegistryError(Code.STORE_ERROR, str(error)) from None
        if decision.ends_ids:
            await asyncio.sleep(LEASE_S + _LEASE_MARGIN_S)
        return decision.response

    async def _commit_and_log(self, decide: Callable[[State], Decision], author: Author) -> Decision:
        unknown: dict[int, Decision] = {}  # attempts without a response, which may still count
        decision = None
        try:
            decision = await self._commit(decide, author, unknown)
        finally:
            last = decision or next(reversed(unknown.values()), None)
            if last is not None and last.change is not None:
                log_registry_change(author, last.change, is_certain=decision is not None)
        return decision

    async def _commit(
        self, decide: Callable[[State], Decision], author: Author, unknown: dict[int, Decision]
    ) -> Decision:
        follower = self._following()
        reloads = self.counters["reloads"]
        follower.awaited.clear()
        attempt = 0
        while True:
            await self._sync()
            if won := next((attempt for node, attempt in unknown.items() if follower.awaited[node]), None):
                self.counters["writes"] += 1
                return won
            if unknown and self.counters["reloads"] != reloads:
                raise TimeoutError  # the record may have counted, and have been compacted since
            reloads = self.counters["reloads"]
            decision = decide(follower.replay.state)
            if decision.change is None:
                return decision
            seq = follower.replay.position
            node = self._random.randrange(1, 2**53)
            owner = follower.replay.owner_of(decision.change.item, author.owner)
            key, value = encode(decision.change, seq, node, follower.info.topic_id, owner)
            self._check_capacity(decision.change.item, value, owner if author.owner else "")
            follower.awaited[node] = False
            unknown[node] = decision
            try:
                if await self._log.append(key, value) == seq:
                    self.counters["writes"] += 1
                    return decision
                self.counters["write_conflicts"] += 1
                del unknown[node]
            except LogRestoredError:  # the restored log does not have this record
                del unknown[node]
            except LogError as error:
                self._note(error)
            attempt += 1
            await asyncio.sleep(self._random.uniform(0, min(_BACKOFF_S_MAX, 0.004 * attempt**2)))

    def _check_capacity(self, item: Item, value: bytes, owner: str) -> None:
        """Checks that there is room for a new value.

        :raises RegistryError: a new record would exceed the limit of the registry, or the share of its owner
        """
        if not item.name:
            return  # there is only one global mode and one set of global settings, and an operator may need them now
        growth = self.state.growth(item, decode_value(item, value, 0)[0])
        limits = [("The registry", self.stored_bytes, "max.stored.bytes", self.bytes_max)]
        if owner:
            held = self._following().replay.bytes_by_owner[owner]
            limits.append((f"The share of {owner}", held, "max.stored.bytes.per.user", self._user_bytes_max))
        for what, held, name, bytes_max in limits:
            if growth > 0 and held + growth > bytes_max:
                raise RegistryError(
                    Code.NOT_PERMITTED,
                    f"{what} is full: it holds {held} bytes, this needs {growth} more, and the setting {name} is "
                    f"{bytes_max}. Delete unused subjects or versions permanently, or raise the setting.",
                )

    async def _sync(self, lease_until: float = math.inf) -> None:
        """Reads to the end of the log. Callers that wait at the same time share one request."""
        follower = self._following()
        begun = self._syncs_begun
        async with self._sync_lock:
            while self._last_good_sync <= begun and self._lease_end <= lease_until:
                self._syncs_begun += 1
                started = asyncio.get_running_loop().time()
                try:
                    await self._reach_end(follower)
                except LogError as error:
                    self.is_reachable = False
                    self._note(error)
                    await asyncio.sleep(_BACKOFF_S_MAX)
                except UnusableTopicError as error:
                    if self.problem is None:
                        logger.error("registry_topic_unusable reason=%s", error)
                    self.is_reachable = False
                    self.problem = str(error)
                    raise
                else:
                    self._last_good_sync = self._syncs_begun
                    self._lease_end = started + LEASE_S
                    self.is_reachable = True
                    self.problem = None
                    self._last_error = ""

    async def _reach_end(self, follower: Follower) -> None:
        known = follower.replay.position
        end_offset = await self._log.end_offset()
        if end_offset < known:
            raise LogError(f"the topic ends at offset {end_offset}, but was read up to {known}")
        await follower.reach(end_offset)

    async def _renew_lease(self) -> None:
        while True:
            await self._wants_lease.wait()
            with suppress(TimeoutError, UnusableTopicError):  # the lease ends, and the next request finds out why
                async with asyncio.timeout(self._timeout_s):
                    await self._sync()
            self._wants_lease.clear()

    async def _keep_up(self) -> None:
        """Watches the cluster, and writes the tombstones that are due, whichever instance made their
        records obsolete.
        """
        while True:
            await asyncio.sleep(_UPKEEP_S * self._random.uniform(0.5, 1.5))
            try:
                async with asyncio.timeout(self._timeout_s):
                    await self._sync()
                    if self._following().replay.obsolete_keys():
                        await self._clean_up()
            except TimeoutError:
                self.is_reachable = False
            except (LogError, UnusableTopicError) as error:
                self._note(error)

    async def _clean_up(self) -> None:
        async with self._write_lock:
            await self._sync()  # a restore during the wait may have made obsolete records current again
            if keys := self._following().replay.obsolete_keys():
                await self._log.clean_up(keys[:_TOMBSTONES_MAX])

    @asynccontextmanager
    async def _deadline(self, outcome: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._timeout_s):
                yield
        except TimeoutError:
            cause = self._last_error or "the cluster did not respond in time"
            raise RegistryError(Code.TIMEOUT, f"{outcome}: {cause}. Try again.") from None

    def _note(self, error: Exception) -> None:
        if str(error) != self._last_error:
            logger.warning("registry_log_failed error=%s", error)
        self._last_error = str(error)

    def _following(self) -> Follower:
        if self._follower is None:
            raise RegistryError(Code.STORE_ERROR, "The registry has not read its topic yet. Try again.")
        return self._follower
