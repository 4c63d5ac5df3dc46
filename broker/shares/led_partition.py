"""One share partition at its leader: connects the state machine with the log, the coordinator, time and the members.

Every event ends with a call of `changed`. It schedules a write of the state, and serves the waiting members in order
of arrival before the event loop sleeps again. So no event needs to know which members it affects.
"""

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Final, Protocol
from zlib import crc32

from ...cluster.group_settings import GroupSettings
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicIdPartition
from ..replication.purgatory import WaitingFetch
from .claims import Claims
from .delivery import Acknowledgement, AcknowledgeType, Demand
from .delivery_rules import rules_of
from .leased_state import STORED_TIMEOUT_MS, UNDECIDED, LeasedState
from .postponer import Postponer
from .share_reader import ShareReader
from .stored_state import StateWrite

if TYPE_CHECKING:
    from ..replication.leader_replica import LeaderReplica
    from ..replication.partition import Partition
    from .context import ShareContext
    from .dead_letter_writer import DeadLetterWriter

_ANYBODY: Final = Demand("", 1)
"""A member that holds nothing. If it can get no record, nobody can."""
_MEMORY_RETRY_MS: Final = 100


class AttachedMember(Protocol):
    """A member that reads the partition. `ShareMember` implements it."""

    held: int
    load: float
    on_expired: Callable[[str, int], None]

    @property
    def member_id(self) -> str: ...

    @property
    def lock_duration_ms(self) -> int: ...

    def is_excused(self) -> bool: ...

    def retry(self) -> None: ...


class LedPartition:
    """Exists while members read it or it has work left. It ends when this broker loses the leadership."""

    def __init__(
        self,
        context: ShareContext,
        group_id: str,
        partition: Partition,
        leader: LeaderReplica,
        unregister: Callable[[LedPartition], None],
        on_problem: Callable[[Partition], None],
    ) -> None:
        """Begins to lead a share partition.

        `unregister` is called on close, and `on_problem` when a problem with dead letters or retries has changed.
        """
        self._context = context
        self._unregister = unregister
        self._on_problem = on_problem
        self._leader = leader
        self._loop = asyncio.get_running_loop()
        self._settling: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._log_watch: WaitingFetch | None = None
        self._dead_letters: tuple[DeadLetterWriter, asyncio.Task[None]] | None = None  # the latest
        self.group_id: Final = group_id
        self.partition: Final = partition
        self.name: Final[TopicIdPartition] = partition.topic_id_partition
        self.state: Final = LeasedState(
            group_id,
            partition,
            store=context.store,
            clock=context.clock,
            spawn=context.spawn,
            refresh_metadata=context.metadata_refresh.wait_briefly,
            is_confirmed=context.replicas.reader.is_confirmed,
            on_change=self.changed,
        )
        self.reader: Final = ShareReader(context.replicas.reader, partition, context.sliced_batches, self.changed)
        self.claims: Final = Claims(context, group_id, partition, self.reader)
        self.members: Final[dict[AttachedMember, None]] = {}
        self.waiting: Final[dict[AttachedMember, None]] = {}  # the one that has waited longest is first
        self.postponer: Final = Postponer(context, group_id, partition, self.state, self.changed, on_problem)
        self.is_closed = False
        self._configure(context.settings(group_id))

    @property
    def leader_epoch(self) -> int:
        return self._leader.leader_epoch

    def _configure(self, settings: GroupSettings) -> None:
        image = self._context.image()
        seed = crc32(f"{self.group_id} {self._leader}".encode())
        self.settings = settings
        self._configs = image.configs
        self._access_rules = image.access_rules
        has_ladder = self.postponer.ladder() is not None
        self.state.rules = rules_of(settings)._replace(jitter_seed=seed, has_ladder=has_ladder)
        self.reader.is_committed_only = settings.share_isolation_level == "read_committed"
        if self.state.core is not None:
            self.state.core.configure(self.state.rules)

    def refresh(self) -> bool:
        """Follows the leadership, the ACLs and the settings of the group and the topic. False if this has ended."""
        leader = self.partition.leader
        if leader is not self._leader and not self.is_closed:
            if leader is not None and leader.leader_epoch == self._leader.leader_epoch + 1:
                self._leader = leader  # nobody has led in between, so the locks hold
            else:
                self.close()
        settings = self._context.settings(self.group_id)
        image = self._context.image()
        has_new_rules = image.configs is not self._configs or image.access_rules is not self._access_rules
        if not self.is_closed and (settings is not self.settings or has_new_rules):
            self._configure(settings)
            self._end_log_watch()
            self.changed()
        return not self.is_closed

    def close(self) -> None:
        """Forgets the state. Waiting members hear of the new leader, or go on with a new `LedPartition`."""
        self.is_closed = True
        self._unregister(self)
        self.state.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        self.reader.forget()
        self._end_log_watch()
        if self._dead_letters is not None:
            self._dead_letters[1].cancel()
            self._dead_letters = None  # the writer refers to this object
        for handle in (self._timer, self._settling):
            if handle is not None:
                handle.cancel()
        self.postponer.close()
        self.reader.close()
        for member in self.waiting:
            self._loop.call_soon(member.retry)

    # --- members ---------------------------------------------------------------------------------------------

    def attach(self, member: AttachedMember) -> None:
        self.members[member] = None
        self.state.doubt()  # the group may have been empty, and reset

    def load(self) -> None:
        """Begins to ask the coordinator for the state, if it is missing or in doubt."""
        self.state.loaded(self._leader, self._context.clock.monotonic_ms())

    def detach(self, member: AttachedMember) -> None:
        """Releases the member's records."""
        del self.members[member]
        self.waiting.pop(member, None)
        self.claims.forget(member)
        if self.state.core is not None:
            self.state.core.release(member.member_id, self._context.clock.monotonic_ms(), member.held)
        self.changed()

    def line_up(self, member: AttachedMember) -> None:
        """Queues a member that has found no records. Its `retry` is called when there may be some."""
        if member not in self.waiting:
            self.waiting[member] = None
            if self._log_watch is None or self.state.retry_ms or self.reader.lacks_memory:
                self.changed()

    def next_offset(self, demand: Demand, now_ms: int) -> int | None:
        """Returns where the log has something for this member; None if it must wait."""
        core = self.state.loaded(self._leader, now_ms)
        end_offset = self.reader.end_offset
        if core is None or (self.claims and not self._decide_claims(now_ms)) or core.has_acquired_all(end_offset):
            return None
        core.advance_log_start(self.partition.start_offset)
        offset = core.next_offset(demand, end_offset, now_ms)
        if offset is None or not self.state.is_leased(self._leader, now_ms):
            return None
        return offset

    def _decide_claims(self, now_ms: int) -> bool:
        """Returns False if nothing may be delivered yet, because a record may have been claimed."""
        core = self.state.loaded(self._leader, now_ms)
        if core is None:
            return False
        sequence = core.sequence
        deadline_ms = core.next_deadline_ms
        is_done = self.claims.decide(core, now_ms)
        if not is_done or core.sequence != sequence or core.next_deadline_ms != deadline_ms:
            self.changed()
        return is_done

    def acknowledge(
        self, member_id: str, acknowledgements: Sequence[Acknowledgement]
    ) -> ErrorCode | asyncio.Future[ErrorCode]:
        """Applies acknowledgements. Returns the outcome, or a future of it while the change is not stored."""
        core = self.state.core
        now_ms = self._context.clock.monotonic_ms()
        renews = any(acknowledgement.type is AcknowledgeType.RENEW for acknowledgement in acknowledgements)
        if core is None or (renews and not self.settings.share_renew_acknowledge_enable):
            return ErrorCode.INVALID_RECORD_STATE
        if error := core.acknowledge(member_id, acknowledgements, now_ms):
            return error
        for first_offset, last_offset, kind, _, _ in acknowledgements:
            self._context.acknowledged[kind] += last_offset - first_offset + 1
        self.changed()
        deadline_ms = now_ms + int(STORED_TIMEOUT_MS * self._context.timeout_factor)
        delayed = [
            offset
            for acknowledgement in acknowledgements
            if acknowledgement.delay_ms
            for offset in range(acknowledgement[0], acknowledgement[1] + 1)
        ]
        if delayed and not core.rules.has_ladder:
            return ErrorCode.INVALID_TOPIC_EXCEPTION
        releases = core.postponed and any(
            acknowledgement.type is AcknowledgeType.RELEASE for acknowledgement in acknowledgements
        )
        if releases and (delayed or not self.postponer.problem):  # a back-off does without a ladder that is down
            self.postponer.waiting.append((future := self.state.until_stored(UNDECIDED, deadline_ms), delayed))
            return future
        if core.sequence == core.stored_sequence:
            return ErrorCode.NONE
        return self.state.until_stored(core.sequence, deadline_ms)

    def acknowledge_held(self, member_id: str, kind: AcknowledgeType, kept: Collection[int] = ()) -> None:
        """Renews or returns all records of the member on its behalf, except those at the offsets `kept`."""
        if (core := self.state.core) is not None:
            held = [
                Acknowledgement(offset, offset, kind)
                for held in core.held_ranges(member_id)
                for offset in held
                if offset not in kept
            ]
            core.acknowledge(member_id, held, self._context.clock.monotonic_ms())
            self.changed()

    # --- the state writer ------------------------------------------------------------------------------------

    def next_write(self) -> StateWrite | None:
        write = self.state.next_write(self._leader)
        core = self.state.core
        if write is not None and core is not None and core.dropped:
            self._context.report_dropped(self.group_id, str(self._leader), core.dropped)
            core.dropped = 0
        return write

    def written(self, write: StateWrite, error: ErrorCode) -> None:
        self.state.written(write, error)

    # --- dead letters ----------------------------------------------------------------------------------------

    @property
    def dead_letter_problem(self) -> str:
        """Why dead letters cannot be written; "" if they can."""
        return "" if self._dead_letters is None else self._dead_letters[0].problem

    def _write_dead_letters(self) -> None:
        is_writing = self._dead_letters is not None and not self._dead_letters[1].done()
        if not is_writing and self.state.core is not None and self.state.core.dead_letter_ranges():
            from .dead_letter_writer import DeadLetterWriter  # most groups have no dead-letter topic

            writer = DeadLetterWriter(
                self.group_id,
                self.partition,
                self.state,
                settings=lambda: self.settings,
                forwarder=self._context.forwarder,
                submit=self._context.submit,
                authors=self._context.authors,
                clock=self._context.clock,
                on_change=self.changed,
                on_problem=self._on_problem,
                timeout_factor=self._context.timeout_factor,
            )
            self._dead_letters = writer, self._context.write_dead_letters(writer.write_all)

    # --- after each event ------------------------------------------------------------------------------------

    def changed(self) -> None:
        """Stores any changes, and schedules the work that follows from them.

        Call it after anything that may have changed the state or what can be delivered.
        """
        if self.is_closed:
            return
        self._write()
        if self._settling is None:
            self._settling = self._loop.call_soon(self._settle)

    def _write(self) -> None:
        core = self.state.core
        if core is not None and core.sequence > core.stored_sequence:
            self._context.writer.add(self)

    def serve_earlier(self) -> None:
        """Serves the waiting members now, if that is due, so that a newcomer does not overtake them."""
        if self._settling is not None and self.waiting:
            self._serve()

    def _serve(self) -> None:
        has_news = True
        now_ms = self._context.clock.monotonic_ms()
        for member in tuple(self.waiting):
            has_news = has_news and (bool(self.state.error) or self.next_offset(_ANYBODY, now_ms) is not None)
            if has_news or member.load:  # the end of a suspect here makes room for those of other partitions
                member.retry()

    def _settle(self) -> None:
        if not self.refresh():
            return
        self._settling = None
        now_ms = self._context.clock.monotonic_ms()
        if self.claims:
            self._decide_claims(now_ms)
        if self.state.core is not None:
            overdue = self.state.core.overdue_members(now_ms)
            held = {}
            for member in (member for member in self.members if member.member_id in overdue) if overdue else ():
                if member.is_excused():
                    self.acknowledge_held(member.member_id, AcknowledgeType.RENEW)
                    continue
                member.on_expired(self.partition.topic, member.lock_duration_ms)
                held[member.member_id] = member.held
            self._context.expired_locks += self.state.core.expire(now_ms, held)
        self._serve()
        self._write()
        self._write_dead_letters()
        self.postponer.start()
        core = self.state.core
        if not self.members and not self.state.is_asking and (core is None or core.is_idle(now_ms)):
            self.close()
            return
        self._set_timer(now_ms)
        if self.waiting and self._log_watch is None:
            self._log_watch = WaitingFetch(1, self._log_changed)
            is_stable = self.reader.is_committed_only
            self._log_watch.wait_on(self._leader.stable_fetches if is_stable else self._leader.fetches)

    def _log_changed(self, _: WaitingFetch) -> None:
        self._log_watch = None
        self.changed()

    def _end_log_watch(self) -> None:
        if self._log_watch is not None:
            self._log_watch.finish()

    def _set_timer(self, now_ms: int) -> None:
        state = self.state
        deadlines = [None if state.core is None else state.core.next_deadline_ms, state.next_timeout_ms]
        if (self.waiting or self.claims) and state.retry_ms > now_ms:
            deadlines.append(state.retry_ms)
        if self.waiting and self.reader.lacks_memory:
            deadlines.append(now_ms + _MEMORY_RETRY_MS)
        due_ms = min((deadline_ms for deadline_ms in deadlines if deadline_ms is not None), default=None)
        if due_ms is None or (self._timer is not None and self._timer_ms <= due_ms):
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_ms = due_ms
        self._timer = self._loop.call_later(max(due_ms - now_ms, 1) / 1000, self._time_passed)

    def _time_passed(self) -> None:
        self._timer = None
        self.reader.lacks_memory = False
        self.state.time_out(self._context.clock.monotonic_ms())
        self.changed()
