"""A member of a share group, as the leader of its partitions sees it. It acquires and acknowledges records."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from ...cluster.group_settings import GroupSettings
from ...node.process.time_slice import next_turn
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicId, TopicIdPartition
from ..bucket.downloading import BROKER
from .delivery import Acknowledgement, AcknowledgeType, Acquisition, Claim, FetchLimits
from .fetch_builder import ShareFetchBuilder
from .led_partition import LedPartition

if TYPE_CHECKING:
    from .context import ShareContext

LATE_MS: Final = 1_000
"""If the broker takes longer than this to respond to an acknowledgement, the member is not blamed for being silent.

That lasts until this long after the response. See `ShareMember.is_excused`.
"""
_ATTACHED_AT_ONCE: Final = 8


class Gateway(Protocol):
    """The link to a member whose requests are forwarded by another broker."""

    def is_reachable(self) -> bool: ...

    def renews_locks(self) -> bool: ...


class Wait(NamedTuple):
    """A call of `acquire` that has found nothing yet."""

    limits: FetchLimits
    future: asyncio.Future[list[Acquisition]]
    timer: asyncio.TimerHandle


class ShareMember:
    """One member of a share group at one leader.

    It may acknowledge while it waits for records. Only one `acquire` waits at a time: a new one ends the previous wait.
    """

    def __init__(
        self,
        context: ShareContext,
        group_id: str,
        member_id: str,
        find_partition: Callable[[str, TopicIdPartition], LedPartition | ErrorCode],
        leadership_error: Callable[[TopicIdPartition], ErrorCode],
        unregister: Callable[[ShareMember], None],
    ) -> None:
        """Creates a member.

        `leadership_error` returns NONE if this broker leads the partition. `unregister` is called on close.
        """
        self._context = context
        self._find_partition = find_partition
        self._leadership_error = leadership_error
        self._unregister = unregister
        self._wanted: dict[TopicIdPartition, None] = {}
        self._topic_ids: set[TopicId] | None = None  # collected on first use after `_wanted` has gained partitions
        # This includes partitions from which the member no longer fetches, but in which it still holds records.
        self._attached: dict[TopicIdPartition, LedPartition] = {}
        # Claims that arrived before this broker became the leader, each with the leader epoch that it waits for.
        self._early_claims: dict[TopicIdPartition, tuple[int, Sequence[Claim]]] = {}
        self._first = 0  # the index of the partition with which the next response begins
        self._reported: dict[TopicIdPartition, ErrorCode] = {}  # the errors in its last response
        self._wait: Wait | None = None
        self._active_ms = context.clock.monotonic_ms()
        self._acknowledging: list[int] = []  # the start times of acknowledgements that wait to be stored
        self._excused_until_ms = 0
        self._idle_timer: asyncio.TimerHandle | None = None
        self._on_close: Callable[[], None] | None = None
        self.group_id: Final = group_id
        self.member_id: Final = member_id
        # See `Demand`. `held` includes the records of the member's latest fetch, and `load` does not.
        self.held, self.load = 0, 0.0
        self.is_closed = False
        self.requester = BROKER  # the listener sets this to the client before it acquires records
        self.gateway: Gateway | None = None
        self.on_expired: Callable[[str, int], None] = lambda topic, lock_ms: None
        """Called when locks of this member expire."""

    @property
    def settings(self) -> GroupSettings:
        return self._context.settings(self.group_id)

    @property
    def lock_duration_ms(self) -> int:
        return self.settings.share_record_lock_duration_ms

    def is_excused(self) -> bool:
        """Returns True if the cluster may be the reason why the member is silent or has left (rule S9).

        While that is so, its locks do not expire. If it is closed, its deliveries do not count as attempts.
        """
        now_ms = self._context.clock.monotonic_ms()
        is_waiting = now_ms < self._excused_until_ms or now_ms - min(self._acknowledging, default=now_ms) > LATE_MS
        is_reachable = self.gateway is None or self.gateway.is_reachable()
        # `in_touch` covers a pause of this broker. The broker regains contact with the controllers only after it has
        # read the requests that members sent during the pause.
        return is_waiting or not is_reachable or not self._context.replicas.in_touch()

    def has_passed(self, name: TopicIdPartition, offset: int) -> bool:
        """Returns True if the offset is below the start offset of the share partition.

        Kafka's protocol confirms any acknowledgement of such an offset, even if another member held the record.
        """
        led = self._attached.get(name)
        return led is not None and led.state.core is not None and offset < led.state.core.start_offset

    def is_stale(self, name: TopicIdPartition, claim: Claim, last_offset: int) -> bool:
        """Returns True if the claimed attempt is known to be over, or the log has a different record at its offset.

        The claim is checked for every offset from its own to `last_offset`.
        """
        led = self._attached.get(name)
        if led is None or led.state.core is None:
            return False
        return not led.state.core.is_running(claim, last_offset) or led.claims.is_for_lost_record(claim, last_offset)

    def may_have_moved(self, name: TopicIdPartition) -> bool:
        """Returns True if the partition's state was dropped, possibly because the partition has a new leader.

        The coordinator can fence this broker before the metadata name the new leader. So this call starts to load the
        state again, which shows whether that has happened.
        """
        led = self._attached.get(name)
        if led is None or led.state.core is not None:
            return False
        led.load()
        return led.state.error is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    def change_partitions(self, added: Collection[TopicIdPartition], removed: Collection[TopicIdPartition]) -> None:
        """Changes the partitions to fetch from.

        The member's records in a removed partition are returned, and their deliveries do not count as attempts.
        """
        if self.is_closed:
            return
        if added:
            self._topic_ids = None
        self._wanted.update(dict.fromkeys(added))
        for name in removed:
            self._wanted.pop(name, None)
            if (led := self._attached.pop(name, None)) is not None:
                led.acknowledge_held(self.member_id, AcknowledgeType.RETURN)
                led.detach(self)
        self.retry()

    def stop_fetching(self, partitions: Iterable[TopicIdPartition]) -> None:
        """Stops fetching from partitions that have another leader, although this broker may not know that yet.

        The member keeps its records. If they were returned, this broker could deliver them a second time.
        """
        for name in partitions:
            self._wanted.pop(name, None)
            self._early_claims.pop(name, None)
            if (led := self._attached.get(name)) is not None:
                led.waiting.pop(self, None)

    def claim(self, name: TopicIdPartition, leader_epoch: int, claims: Sequence[Claim]) -> None:
        """Asks for the locks of records that an earlier leader has delivered to this member (rule S10).

        The member may learn of the election first. Then the claims wait until this broker leads in `leader_epoch`.
        """
        if not self.is_closed:
            self._early_claims[name] = leader_epoch, claims[: self.settings.share_partition_max_record_locks]
            self._pass_on_claims(name)

    def _pass_on_claims(self, name: TopicIdPartition) -> None:
        leader_epoch, claims = self._early_claims[name]
        led = self._led(name)
        if isinstance(led, ErrorCode) or led.leader_epoch < leader_epoch:
            return
        del self._early_claims[name]
        held_ranges = [] if led.state.core is None else led.state.core.held_ranges(self.member_id)
        held_offsets = {offset for held in held_ranges for offset in held}
        led.claims.set(self, (claim for claim in claims if claim.offset not in held_offsets))
        led.changed()

    def is_claiming(self, name: TopicIdPartition, first_offset: int, last_offset: int) -> bool:
        """Returns True if an acknowledgement of these records must wait, because a claim is not decided yet."""
        led = self._attached.get(name)
        if led is not None and led.claims.is_undecided(self, first_offset, last_offset):
            led.changed()  # its record may have become readable
            return True
        return name in self._early_claims

    async def acquire_from(self, partitions: Collection[TopicIdPartition], limits: FetchLimits) -> list[Acquisition]:
        """Acquires records like `acquire`, but only from these partitions.

        The member keeps the records that it holds in other partitions.
        """
        self.end_wait()
        await self._attach_in_steps([name for name in partitions if name not in self._wanted])
        self._wanted = {} if self.is_closed else dict.fromkeys(partitions)
        self._topic_ids = None
        for name in [name for name in self._attached if name not in self._wanted]:
            core = self._attached[name].state.core
            if core is None or not core.held_ranges(self.member_id):
                self._attached.pop(name).detach(self)
        return await self.acquire(limits)

    async def _attach_in_steps(self, names: Sequence[TopicIdPartition]) -> None:
        """Attaches the member to new partitions, a few at a time.

        Each one costs a request to the coordinator, so other clients are served in between.
        """
        for count, name in enumerate(names, start=1):
            if self.is_closed:
                return
            led = self._led(name)
            if isinstance(led, LedPartition):
                led.load()
            if count % _ATTACHED_AT_ONCE == 0:
                await next_turn()

    async def acquire(self, limits: FetchLimits) -> list[Acquisition]:
        """Returns the partitions that have records or an error, or an empty list if the wait ends first.

        If the call is cancelled, no record stays acquired. An error that was already in the previous response does not
        end the wait, because the client would otherwise fetch in a tight loop.
        """
        self.end_wait()
        if self.is_closed:
            return []
        if self._context.settings(self.group_id).share_acquire_mode == "record_limit":
            limits = limits._replace(is_strict=True)
        for led in tuple(self._attached.values()):
            led.serve_earlier()
        acquisitions = self._take(limits, is_last_try=limits.max_wait_ms <= 0)
        if acquisitions is not None:
            return acquisitions
        loop = asyncio.get_running_loop()
        timer = loop.call_later(limits.max_wait_ms / 1000, lambda: self.retry(is_last_try=True))
        wait = self._wait = Wait(limits, loop.create_future(), timer)
        self._line_up()
        try:
            return await wait.future
        except asyncio.CancelledError:
            self._abandon(wait)
            raise

    def _abandon(self, wait: Wait) -> None:
        if self._wait is wait:
            self._finish(wait, [])
        elif not wait.future.cancelled():
            self.give_back(wait.future.result())

    def retry(self, *, is_last_try: bool = False) -> None:
        """Ends the wait if there is something for this member now."""
        for name in tuple(self._early_claims):
            self._pass_on_claims(name)
        wait = self._wait
        if wait is None:
            return
        acquisitions = [] if wait.future.cancelled() else self._take(wait.limits, is_last_try)
        if acquisitions is None:
            self._line_up()
        else:
            self._finish(wait, acquisitions)

    def reads_any(self, topic_ids: Collection[TopicId]) -> bool:
        """Returns True if a change of one of these topics may end the member's wait, or let it pass on claims."""
        if self._topic_ids is None:
            self._topic_ids = {name.topic_id for name in self._wanted}
        return bool(self._early_claims) or any(topic_id in topic_ids for topic_id in self._topic_ids)

    def end_wait(self) -> None:
        """Ends the wait without records."""
        if self._wait is not None:
            self._finish(self._wait, [])

    def _line_up(self) -> None:
        for name, led in self._attached.items():
            if name in self._wanted:
                led.line_up(self)

    def _finish(self, wait: Wait, acquisitions: list[Acquisition]) -> None:
        self._wait = None
        self._active_ms = self._context.clock.monotonic_ms()
        wait.timer.cancel()
        for led in self._attached.values():
            led.waiting.pop(self, None)
        if not wait.future.done():
            wait.future.set_result(acquisitions)

    def _take(self, limits: FetchLimits, is_last_try: bool) -> list[Acquisition] | None:
        """Acquires the available records. Returns None if the member should wait."""
        led_by_name = {name: self._led(name) for name in self._wanted}
        errors = {name: error for name, led in led_by_name.items() if (error := _error_of(led))}
        usable = [led for led in led_by_name.values() if isinstance(led, LedPartition)]
        cores = (led.state.core for led in self._attached.values())
        holdings = [core.holding(self.member_id) for core in cores if core is not None]
        self.held = sum(count for count, _ in holdings)
        self.load = sum((load for _, load in holdings), 0.0)
        self._active_ms = now_ms = self._context.clock.monotonic_ms()
        builder = ShareFetchBuilder(self.member_id, limits, self.held, self.load, now_ms, self.requester)
        acquisitions: list[Acquisition] = []
        if is_last_try or limits.min_bytes <= 1 or builder.finds(usable, limits.min_bytes):
            acquisitions = self._fill(builder, usable)
            self.held = builder.held
            self._context.count_response(builder.size_bytes)
        errors |= {acquisition.partition: acquisition.error for acquisition in acquisitions if acquisition.error}
        acquisitions = [acquisition for acquisition in acquisitions if not acquisition.error]
        if not (acquisitions or is_last_try or errors.items() - self._reported.items()):
            return None
        self._reported = errors
        return acquisitions + [Acquisition(name, error) for name, error in errors.items()]

    def _fill(self, builder: ShareFetchBuilder, partitions: Sequence[LedPartition]) -> list[Acquisition]:
        """Acquires records from the partitions in turn.

        The next response starts after the first partition that has records in this one.
        """
        acquisitions = []
        first = self._first
        count = len(partitions)
        for place in range(first, first + count):
            was_empty = not builder.size_bytes
            if (acquisition := builder.take_from(partitions[place % count])) is not None:
                acquisitions.append(acquisition)
                if was_empty and acquisition.ranges:
                    self._first = (place + 1) % count
            if builder.is_full:
                break
        return acquisitions

    def _led(self, name: TopicIdPartition) -> LedPartition | ErrorCode:
        led = self._attached.get(name)
        if led is not None and led.refresh():
            return led
        self._attached.pop(name, None)
        partition = self._find_partition(self.group_id, name)
        if isinstance(partition, LedPartition):
            self._attached[name] = partition
            partition.attach(self)
        return partition

    def give_back(self, acquisitions: Iterable[Acquisition]) -> None:
        """Takes back records that were acquired but never sent. Their delivery does not count."""
        for name, _, _, ranges in acquisitions:
            led = self._attached.get(name)
            if led is not None and led.state.core is not None:
                now_ms = self._context.clock.monotonic_ms()
                for first_offset, last_offset, _ in ranges:
                    returned = Acknowledgement(first_offset, last_offset, AcknowledgeType.RETURN)
                    led.state.core.acknowledge(self.member_id, [returned], now_ms)
                led.changed()

    def keep_only(self, kept: Mapping[TopicIdPartition, Collection[int]]) -> None:
        """Takes back all records in these partitions except those at these offsets. Their delivery does not count."""
        self.end_wait()
        for name, offsets in kept.items():
            self._early_claims.pop(name, None)
            if (led := self._attached.get(name)) is not None:
                led.claims.forget(self)
                led.acknowledge_held(self.member_id, AcknowledgeType.RETURN, offsets)

    async def acknowledge(
        self, acknowledgements: Mapping[TopicIdPartition, Sequence[Acknowledgement]]
    ) -> dict[TopicIdPartition, ErrorCode]:
        """Applies each partition's acknowledgements atomically, and returns an error code for each partition.

        NONE means that the result is stored. REQUEST_TIMED_OUT means that it was applied, and may still be stored
        later.
        """
        self._active_ms = began_ms = self._context.clock.monotonic_ms()
        outcomes = {name: self._acknowledge(name, ranges) for name, ranges in acknowledgements.items()}
        # A lone member's write begins at once, because there are no other members' changes to batch it with.
        if all(len(led.members) == 1 for led in self._attached.values()):
            self._context.writer.begin(self.group_id)
        self._acknowledging.append(began_ms)
        try:
            return {
                name: outcome if isinstance(outcome, ErrorCode) else await outcome for name, outcome in outcomes.items()
            }
        finally:
            self._acknowledging.remove(began_ms)
            if (now_ms := self._context.clock.monotonic_ms()) - began_ms > LATE_MS:
                self._excused_until_ms = now_ms + LATE_MS

    def _acknowledge(
        self, name: TopicIdPartition, acknowledgements: Sequence[Acknowledgement]
    ) -> ErrorCode | asyncio.Future[ErrorCode]:
        led = self._attached.get(name)
        if led is not None and led.refresh():
            return led.acknowledge(self.member_id, acknowledgements)
        return self._leadership_error(name) or ErrorCode.INVALID_RECORD_STATE

    def close_when_idle(self, on_close: Callable[[], None]) -> None:
        """Closes the member once it has been silent for too long. `on_close` is called on any kind of close."""
        self._on_close = on_close
        self._close_if_idle()

    def _close_if_idle(self) -> None:
        settings = self._context.settings(self.group_id)
        left_ms = settings.share_record_lock_duration_ms + settings.share_session_timeout_ms
        if self._wait is None:
            left_ms -= self._context.clock.monotonic_ms() - self._active_ms
        if left_ms > 0:
            self._idle_timer = asyncio.get_running_loop().call_later(left_ms / 1000, self._close_if_idle)
        else:
            self.close()

    def close_in_order(self) -> None:
        """Closes the member at its own request.

        Unlike `close`, it treats the member's records as released, so they are not suspected of having crashed it.
        """
        self.end_wait()
        for led in self._attached.values():
            if led.state.core is not None:
                led.state.core.release(self.member_id, self._context.clock.monotonic_ms())
        self.close()

    def close(self, *, by_broker: bool = False) -> None:
        """Closes the member, and releases all its records at once.

        Their deliveries do not count as attempts if the broker has ended the session, or if `is_excused` is true.
        """
        if self.is_closed:
            return
        self.end_wait()
        if by_broker or self.is_excused():
            self.keep_only(dict.fromkeys(self._attached, ()))
        for led in self._attached.values():
            led.detach(self)
        self._wanted = {}
        self._attached = {}
        self._early_claims = {}
        self.is_closed = True
        self._unregister(self)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        on_close, self._on_close = self._on_close, None
        if on_close is not None:
            on_close()
        self.gateway = None  # it refers to this object


def _error_of(partition: LedPartition | ErrorCode) -> ErrorCode:
    return partition if isinstance(partition, ErrorCode) else partition.state.error
