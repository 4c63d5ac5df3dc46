"""The quotas of this broker's clients: how much each has used, and how long it must pause (KIP-13, KIP-55, KIP-124).

Clients are not refused but slowed down. Those that share a limit, such as all connections of one user, share its use.
A request does not wait until the quota is free, because busy clients may keep it exhausted. It waits only for the
excess that existed when it arrived.
"""

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...cluster.security.quotas import (
    CONNECTION_CREATION_RATE,
    CONSUMER_BYTE_RATE,
    IP,
    PRODUCER_BYTE_RATE,
    REQUEST_PERCENTAGE,
    ConnectionRates,
    QuotaEntity,
    Quotas,
    quota_of_client,
)
from ...node.security.rates import PAUSE_MS_MAX, WINDOW_MS, WINDOWS, SampledRate

NAME_LENGTH_MAX: Final = 249
"""Of client ids. Those that begin alike share a quota: longer ones would fill the memory."""
REMEMBERED_MAX: Final = 10_000
"""Limits that were looked up, rates and turns. Clients choose their client ids, so there can be any number."""
TIDY_MS: Final = 60_000
"""While new clients come, those that have gone are forgotten this often."""
LOOK_MS: Final = 1_000
"""An operator may raise the quota during a pause."""

_DOWNLOAD_BYTE_RATE: Final = "download_byte_rate"
"""Downloads have the limit of fetches, but are measured apart. Otherwise a record from the bucket would count twice."""

type _Limit = tuple[QuotaEntity, float]


@dataclass(slots=True)
class _Usage:
    """The use of one quota by all clients that share it."""

    rate: SampledRate = field(default_factory=SampledRate)
    # The rate forgets after eleven seconds, but one large batch can earn a longer pause.
    paused_until_ms: int = 0
    limit: float = 0.0  # by which that was calculated
    # The order of the produce requests that wait for the quota, and when the last one may proceed.
    line: asyncio.Lock = field(default_factory=asyncio.Lock)
    line_moves_ms: float = 0

    def is_forgotten(self, now_ms: int) -> bool:
        return self.paused_until_ms <= now_ms and self.rate.is_forgotten(now_ms) and not self.line.locked()


class ClientQuotas:
    """Lives on one event loop."""

    def __init__(self, image: Callable[[], MetadataImage], clock: Clock) -> None:
        self._image = image
        self._clock = clock
        self._random = Random(0)  # need not be secret, and a simulation must be repeatable
        self._quotas: Quotas | None = None  # those that `_limits` are from
        self._tidy_ms = 0
        self._limits: dict[tuple[str, str, str], _Limit | None] = {}
        self._usages: dict[tuple[str, QuotaEntity], _Usage] = {}
        self._fetch_turns_ms: dict[tuple[QuotaEntity, Hashable], int] = {}  # when they begin
        self._produce_turns: dict[tuple[QuotaEntity, Hashable], tuple[float, int]] = {}  # bytes left, and until when
        self._connection_quotas: Quotas | None = None  # those that `_connection_rates` are from
        self._connection_rates = ConnectionRates({})

    @property
    def are_set(self) -> bool:
        """False: the cluster has no quotas at all, so nothing must be measured."""
        return bool(self._image().quotas)

    def pause_for_produced(self, user: str, client_id: str, size_bytes: int) -> int:
        """Counts a produce request. Returns for how many milliseconds to read nothing more from the client."""
        return self._pause_ms(PRODUCER_BYTE_RATE, user, client_id, size_bytes)

    def pause_for_fetched(self, user: str, client_id: str, size_bytes: int) -> int:
        """Counts the response to a fetch, and returns the client's pause in milliseconds."""
        return self._pause_ms(CONSUMER_BYTE_RATE, user, client_id, size_bytes)

    def count_download(self, user: str, client_id: str, size_bytes: int) -> None:
        """Counts what the broker downloads from its bucket for a client."""
        self._pause_ms(_DOWNLOAD_BYTE_RATE, user, client_id, size_bytes)

    def download_wait_ms(self, user: str, client_id: str) -> int:
        """Returns how long it is until the next download for this client may begin."""
        return self._owed_ms(_DOWNLOAD_BYTE_RATE, user, client_id)

    def pause_for_time(self, user: str, client_id: str, seconds: float) -> int:
        """Counts the time that a request has kept the event loop, and returns the client's pause in milliseconds.

        100 percent are all of it. At most 1 s.
        """
        return min(WINDOW_MS, self._pause_ms(REQUEST_PERCENTAGE, user, client_id, 100 * seconds))

    async def admit_produce(self, user: str, client_id: str, connection: Hashable, size_bytes: int) -> None:
        """Waits until a produce request has its turn, and counts it. A cancelled request does not count.

        A turn lasts for a second, and for as many bytes as the quota allows in it. So the small requests that a
        connection has sent in a row need one turn together.
        """
        quota = self._limit(PRODUCER_BYTE_RATE, user, client_id)
        if quota is None:
            return
        sharers, limit = quota
        usage = self._usage(PRODUCER_BYTE_RATE, sharers, self._clock.monotonic_ms())
        left_bytes, ends_ms = self._produce_turns.pop((sharers, connection), (0.0, 0))
        if left_bytes < size_bytes or ends_ms <= self._clock.monotonic_ms():
            await self._wait_in_line(usage, user, client_id)
            left_bytes = limit * WINDOW_MS / 1000
            ends_ms = self._clock.monotonic_ms() + WINDOW_MS
        pause_ms = self.pause_for_produced(user, client_id, size_bytes)
        now_ms = self._clock.monotonic_ms()
        paid_ms = max(usage.line_moves_ms, now_ms) + 1000 * size_bytes / (usage.limit or limit)
        usage.line_moves_ms = min(paid_ms, now_ms + pause_ms)
        if pause_ms and left_bytes > size_bytes:
            self._produce_turns[sharers, connection] = left_bytes - size_bytes, ends_ms
            _forget_oldest(self._produce_turns)

    async def _wait_in_line(self, usage: _Usage, user: str, client_id: str) -> None:
        """Waits for the pause that is due now, and until the requests that came earlier are paid for."""
        due_ms: float = usage.paused_until_ms
        async with usage.line:
            while True:
                now_ms = self._clock.monotonic_ms()
                over_ms = now_ms + self._owed_ms(PRODUCER_BYTE_RATE, user, client_id)
                due_ms = min(due_ms, over_ms)
                wait_ms = min(max(due_ms, usage.line_moves_ms), over_ms) - now_ms
                if wait_ms < 1:
                    return
                await asyncio.sleep(min(wait_ms, LOOK_MS) / 1000)

    def fetch_wait_ms(self, user: str, client_id: str, connection: Hashable) -> int:
        """Returns how long it is until the turn of this connection. If it must wait, it keeps its place from now on."""
        quota = self._limit(CONSUMER_BYTE_RATE, user, client_id)
        owed_ms = self._owed_ms(CONSUMER_BYTE_RATE, user, client_id)
        if quota is None or not owed_ms:
            return 0
        now_ms = self._clock.monotonic_ms()
        waiting = (quota[0], connection)
        turns_ms = self._fetch_turns_ms
        over_ms = now_ms + owed_ms
        turn_ms = turns_ms[waiting] = min(turns_ms.get(waiting, over_ms), over_ms)
        _forget_oldest(turns_ms)
        return max(0, turn_ms - now_ms)

    def take_fetch_turn(self, user: str, client_id: str, connection: Hashable) -> bool:
        """Returns whether this connection may be sent records now. For more it must wait again."""
        quota = self._limit(CONSUMER_BYTE_RATE, user, client_id)
        if quota is None:
            return True
        if self.fetch_wait_ms(user, client_id, connection):
            return False
        self._fetch_turns_ms.pop((quota[0], connection), None)
        return True

    def fetch_bytes_max(self, user: str, client_id: str) -> int | None:
        """Returns the most that one response may have: what is allowed in ten seconds, or in one while others wait."""
        limit = self._limit(CONSUMER_BYTE_RATE, user, client_id)
        if limit is None:
            return None
        windows = 1 if self._owed_ms(CONSUMER_BYTE_RATE, user, client_id) else WINDOWS - 1
        return int(limit[1] * windows * WINDOW_MS / 1000)

    def first_partition(self, user: str, client_id: str, count: int) -> int:
        """Chooses the partition with which a fetch begins: the first one, or any while others wait.

        One partition can use up a turn. Clients name another one first in each request, but some requests only wait for
        the turn. With any fixed order, the same partitions could come first in those again and again.
        """
        return self._random.randrange(count) if count and self._owed_ms(CONSUMER_BYTE_RATE, user, client_id) else 0

    def pause_for_connection(self, host: str) -> int:
        """Counts a new connection from an address. Returns for how long to keep it waiting before it is closed
        (KIP-612); 0: it may stay. One that is refused does not count."""
        quotas = self._image().quotas
        if quotas is not self._connection_quotas:
            self._connection_quotas = quotas
            self._connection_rates = ConnectionRates(quotas)
        limit = self._connection_rates.of(host)
        if limit is None:
            return 0
        now_ms = self._clock.monotonic_ms()
        rate = self._usage(CONNECTION_CREATION_RATE, ((IP, host),), now_ms).rate
        rate.record(1, now_ms)
        pause_ms = rate.pause_ms(limit, now_ms)
        if pause_ms:
            rate.record(-1, now_ms)
        return pause_ms

    def _owed_ms(self, key: str, user: str, client_id: str) -> int:
        """Returns what is left of the longest pause that this client, or one that shares its quota `key`, was given."""
        quota = self._limit(key, user, client_id)
        usage = None if quota is None else self._usages.get((key, quota[0]))
        if quota is None or usage is None or usage.limit != quota[1]:  # a new limit forgives
            return 0
        return max(0, usage.paused_until_ms - self._clock.monotonic_ms())

    def _pause_ms(self, key: str, user: str, client_id: str, amount: float) -> int:
        quota = self._limit(key, user, client_id)
        if quota is None:
            return 0
        sharers, limit = quota
        now_ms = self._clock.monotonic_ms()
        usage = self._usage(key, sharers, now_ms)
        usage.rate.record(amount, now_ms)
        earlier_ms = usage.paused_until_ms if usage.limit == limit else 0
        if key == CONSUMER_BYTE_RATE and earlier_ms > now_ms:  # a turn during a pause makes it longer
            earlier_ms = now_ms + round(min(earlier_ms - now_ms + 1000 * amount / limit, PAUSE_MS_MAX))
        usage.limit = limit
        usage.paused_until_ms = max(earlier_ms, now_ms + usage.rate.pause_ms(limit, now_ms))
        return usage.paused_until_ms - now_ms

    def _limit(self, key: str, user: str, client_id: str) -> _Limit | None:
        quotas = self._image().quotas
        if quotas is not self._quotas or len(self._limits) >= REMEMBERED_MAX:
            self._quotas = quotas
            self._limits = {}
        asked = key, user, client_id[:NAME_LENGTH_MAX]
        if asked not in self._limits:
            if (now_ms := self._clock.monotonic_ms()) >= self._tidy_ms:
                self._tidy_ms = now_ms + TIDY_MS
                self._limits = {}
                self._forget_unused(now_ms)
            setting = CONSUMER_BYTE_RATE if key == _DOWNLOAD_BYTE_RATE else key
            self._limits[asked] = quota_of_client(quotas, user, asked[2], setting)
        return self._limits[asked]

    def _usage(self, key: str, sharers: QuotaEntity, now_ms: int) -> _Usage:
        usage = self._usages.get((key, sharers))
        if usage is None:
            if len(self._usages) >= REMEMBERED_MAX:
                self._forget_unused(now_ms)
                if len(self._usages) >= REMEMBERED_MAX:
                    self._usages.pop(next(iter(self._usages)))
            usage = self._usages[key, sharers] = _Usage()
        return usage

    def _forget_unused(self, now_ms: int) -> None:
        self._usages = {key: old for key, old in self._usages.items() if not old.is_forgotten(now_ms)}


def _forget_oldest(turns: dict[Any, Any]) -> None:
    """Connections end without telling, so their turns would stay forever."""
    if len(turns) > REMEMBERED_MAX:
        del turns[next(iter(turns))]
