"""A small world: short random histories of one partition, with new leaders, emptied logs and killed processes.

Three real `Partition`s on fake disks fetch from one another through the real sessions, under the real rules of
election. Without a network and clients, a history takes about ten milliseconds. So many histories run that they reach
states which the whole cluster seldom does, such as a new leader whose log is empty or starts within a batch.

A history is a list of steps, and each step is valid in any state. So removing steps can reduce a failing history.
"""

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any, Final, NamedTuple, cast
from unittest.mock import patch

from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.inline_conflicts import InlineConflicts
from harness.keyed_logs import KEY, TOPIC_ID, run_in_line
from harness.record_batches import record_batch
from harness.retention import apply_retention
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.storage.rolling import UnpreparedAppend
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.problems import ReplicaProblems
from klamm.broker.replication.retention.rule import Limits
from klamm.broker.replication.rules.isr import IsrProposal, IsrResult
from klamm.broker.replication.streams import leader_session
from klamm.broker.replication.streams.follower_session import FollowerSession
from klamm.broker.replication.streams.leader_session import LeaderSession
from klamm.cluster.partition import LeaderRecoveryState, PartitionImage
from klamm.cluster.topic_config import TopicConfig
from klamm.controller.decisions.election import LiveBrokers, PartitionChange
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch
from klamm.proto.records.batch import batches, check_batch
from klamm.proto.records.codec import read_batch
from klamm.proto.replication_pb2 import ReplicaFetchResponse

CONFIG: Final = LogConfig(segment_bytes=400, index_interval_bytes=100, segment_index_bytes=4096)
IDS: Final = (BrokerId(1), BrokerId(2), BrokerId(3))
_ROUNDS_MAX: Final = 400
WEIGHTS: Final = {
    "append": 28,
    "sync": 34,
    "fetch": 14,
    "held": 5,
    "deliver": 10,
    "alter": 6,
    "tick": 4,
    "delete": 16,
    "retain": 4,
    "checkpoint": 6,
    "flush": 2,
    "kill": 6,
    "stop": 2,
    "start": 14,
    "fence": 3,
    "unfence": 5,
    "move": 5,
    "unclean": 7,
    "fail_read": 1,
    "cut": 4,
    "heal": 7,
}

Record = tuple[int, bytes]
"""Offset and value."""


class Step(NamedTuple):
    """One event at a broker. Each kind of step uses the numbers in its own way."""

    kind: str
    place: int
    one: int
    other: int


class Violation(AssertionError):
    """A rule was broken."""


class Broker:
    """One broker's process, or the disk that it left behind. For its partition it acts as the replica manager."""

    def __init__(self, history: History, broker_id: BrokerId) -> None:
        self.history = history
        self.broker_id = broker_id
        self.clock = history.clock
        self.replica_lag_time_max_ms = 10_000
        self.validates_records = True
        self.timeout_factor = 1.0
        self.disk = FakeFileSystem()
        self.epoch = BrokerEpoch(0)
        self.running: Partition | None = None
        self.has_failed = False
        self.is_isolated = False  # from the other brokers, not from the controllers
        self._known: tuple[PartitionLog, int, int, list[Record]] | None = None
        self.begin()

    def begin(self) -> None:
        """Starts a new process."""
        self.manager = LogManager.open(
            "/data",
            node_id=self.broker_id,
            clock=self.clock,
            config=LogManagerConfig(),
            log_config_of=lambda _: CONFIG,
            file_system=self.disk,
        )
        self.manager.logs.high_watermarks.attach_replicas(
            lambda _: Offset(0) if self.running is None else self.running.high_watermark
        )
        self.conflicts = InlineConflicts()
        self.active_brokers: dict[BrokerId, BrokerEpoch] = {}
        self.proposals: list[tuple[LeaderReplica, IsrProposal]] = []
        self.held: list[tuple[BrokerId, ReplicaFetchResponse]] = []

    def registered(self, epoch: BrokerEpoch) -> None:
        """The broker is registered, and has its replica from now on."""
        self.epoch = epoch
        self.problems = ReplicaProblems(self.broker_id, self.clock)
        run_in_line(self.manager.note_registered(epoch))
        self.running = Partition(
            cast(Any, self),
            topic="topic",
            topic_id_partition=KEY,
            log=self.manager.create("topic", TOPIC_ID, 0, CONFIG),
            high_watermark=self.manager.logs.high_watermark(KEY),
            config=self.history.config,
        )

    def end(self, *, clean: bool) -> None:
        """Ends the process by SIGTERM or SIGKILL."""
        if clean:
            assert run_in_line(self.manager.shutdown(broker_epoch=self.epoch))
        else:
            self.disk.crash()
        self.running = None

    # Methods that the partition calls.

    def send_alter_partition(self, leader: LeaderReplica, proposal: IsrProposal) -> None:
        self.proposals.append((leader, proposal))

    def replica_failed(self, *_: object) -> None:
        self.has_failed = True

    def unsettled(self, *_: object) -> None:
        """Does nothing: `tick` steps come anyway."""

    def checkpoint_first(self, partition: Partition) -> None:
        """Writes the checkpoints. The follower's next fetch gets the same answer."""
        run_in_line(self.manager.checkpoint())

    def fetch_again(self, *_: object) -> None:
        """Does nothing: `fetch` steps come anyway."""

    def records(self) -> list[Record]:
        """All records that its log shows. :raises Violation: the log has gaps."""
        assert self.running is not None
        log = self.running.log
        offset, found = int(log.log_start_offset), list[Record]()
        known = self._known
        if known is not None and known[:2] == (log, log.truncations) and offset <= known[2] <= log.log_end_offset:
            offset, found = known[2], [record for record in known[3] if record[0] >= offset]
        while offset < log.log_end_offset:
            data = log.read(Offset(offset), max_bytes=1 << 20, end_offset=log.log_end_offset)
            for position, _ in batches(data):
                header = check_batch(data, position)
                batch_bytes = data[position : position + header.size_bytes]
                found += [(each.offset, each.value or b"") for each in read_batch(batch_bytes) if each.offset >= offset]
                offset = header.next_offset
            if not data:
                raise Violation(f"broker {self.broker_id} has nothing to read at {offset} of {log}")
        self._known = (log, log.truncations, log.log_end_offset, found)
        if [each for each, _ in found] != list(range(log.log_start_offset, log.log_end_offset)):
            raise Violation(f"broker {self.broker_id} has gaps in {log}: {[each for each, _ in found]}")
        return found


class History:
    """The brokers, the partition as the controllers have it, and the committed records."""

    def __init__(self, min_isr: int) -> None:
        self.clock = FakeClock()
        self.config = TopicConfig.resolve({"min.insync.replicas": str(min_isr)})
        self.story: list[str] = []
        self._values = 0
        self._broker_epochs = 10
        self._active: dict[BrokerId, BrokerEpoch] = {}  # as the controllers have it
        self._image = PartitionImage(
            topic_id=TOPIC_ID,
            partition=0,
            replicas=IDS,
            isr=IDS,
            leader=IDS[0],
            leader_epoch=LeaderEpoch(0),
            partition_epoch=PartitionEpoch(0),
        )
        self._committed: dict[int, bytes] = {}  # since the last unclean election
        self._ever_committed: set[Record] = set()
        self._deleted: set[Record] = set()
        self._first_epoch = 0  # after the last unclean election
        self._high_watermarks: dict[tuple[BrokerId, int], int] = {}
        self._brokers = {broker_id: Broker(self, broker_id) for broker_id in IDS}
        for broker in self._brokers.values():
            self._register(broker)
            self._active[broker.broker_id] = broker.epoch
        for broker in self._brokers.values():
            self._tell(broker)

    def take(self, step: Step) -> None:
        """Runs one step. :raises Violation: it broke a rule."""
        self.story.append(f"{step.kind} {IDS[step.place]} {step.one} {step.other}")
        getattr(self, f"_{step.kind}")(self._brokers[IDS[step.place]], step.one, step.other)
        self._check()

    def settle(self) -> None:
        """Ends all faults and lets all replicas catch up. :raises Violation: their logs still differ."""
        for broker in self._brokers.values():
            broker.is_isolated = False
            self._start(broker)
        for broker in self._brokers.values():
            self._unfence(broker)
        if self._image.leader is None:
            guess = PartitionChange(self._image, LiveBrokers(frozenset(self._active), frozenset()), self.config)
            self._change(imposed_leader=guess.likely_best(self._image.replicas))
            self._give_up()
        quiet = 0
        for _ in range(_ROUNDS_MAX):
            image, is_busy = self._image, False
            for broker in self._brokers.values():
                self._tell(broker)
                while self._response(broker):
                    is_busy = True
            for broker in self._brokers.values():
                is_busy |= self._copy(broker, 300, hold=False)
            self._check()
            self._tick(self._leader(), 1)
            quiet = 0 if is_busy or image is not self._image else quiet + 1
            if quiet > 3:
                break
        else:
            raise Violation(f"they never come to an end: {self._logs()}")
        self._check_same()

    # --- steps ---------------------------------------------------------------------------------------------------

    def _append(self, broker: Broker, one: int, other: int) -> None:
        leader = self._leads(broker if one % 4 == 0 else self._leader())
        if leader is not None:
            values = []
            for _ in range(other % 4 + 1):
                self._values += 1
                values.append(b"%d" % self._values + b"." * (other % 50))
            arguments = (bytes(record_batch(values)), self.config, self.clock.monotonic_ms(), self.clock.wall_ms())
            try:
                leader.append(*arguments)
            except UnpreparedAppend as roll:
                run_in_line(_prepare(roll))
                leader.append(*arguments)

    def _fetch(self, broker: Broker, one: int, other: int) -> None:
        for _ in range(one % 3 + 1):
            self._copy(broker, (1, 100, 300, 1 << 20)[other % 4], hold=other % 6 == 0)

    def _sync(self, broker: Broker, one: int, other: int) -> None:
        for each in self._brokers.values():
            if one % 3 or each is broker:
                self._tell(each)
        for _ in range(other % 12 + 1):
            for each in self._brokers.values():
                if one % 4 == 0 or each is broker:
                    self._copy(each, 300, hold=False)
                    self._response(self._leader() or broker)

    def _held(self, broker: Broker, *_: int) -> None:
        """Delivers answers that were in flight."""
        held, broker.held = broker.held, []
        for leader_id, response in held:
            if broker.running is not None and broker.running.leader is None and broker.running.leader_id == leader_id:
                self._receive(broker, leader_id, response)

    def _deliver(self, broker: Broker, *_: int) -> None:
        self._tell(broker)

    def _alter(self, broker: Broker, *_: int) -> None:
        self._response(broker)

    def _tick(self, _: Broker | None, one: int, __: int = 0) -> None:
        self.clock.advance((10, 600, 11_000)[one % 3])
        for each in self._brokers.values():
            if (leader := self._leads(each)) is not None:
                leader.ticked(self.clock.monotonic_ms())

    def _delete(self, broker: Broker, one: int, other: int) -> None:
        """Runs DeleteRecords."""
        broker = broker if one % 4 == 0 else self._leader() or broker
        leader = self._leads(broker)
        if leader is not None and broker.running is not None:
            start, end = broker.running.log.log_start_offset, broker.running.high_watermark
            before = end if other % 3 else start + other % (end - start + 1)
            self._deleting(broker, lambda: leader.advance_log_start_to(Offset(before)))

    def _retain(self, broker: Broker, one: int, other: int) -> None:
        """Runs retention, with a limit on the log's size or without one."""
        if (partition := broker.running) is not None:
            limits = Limits(retention_bytes=(0, 300, 800)[other % 3]) if one % 2 and partition.leader else Limits()
            now_ms = self.clock.wall_ms()
            self._deleting(broker, lambda: apply_retention(partition.log, now_ms, partition.high_watermark, limits))

    def _checkpoint(self, broker: Broker, *_: int) -> None:
        if broker.running is not None:
            run_in_line(broker.manager.checkpointer.checkpoint())

    def _flush(self, broker: Broker, *_: int) -> None:
        if broker.running is not None:
            broker.running.log.unsynced.flush_now(broker.running.log.log_end_offset)

    def _kill(self, broker: Broker, *_: int) -> None:
        if broker.running is not None:
            broker.end(clean=False)

    def _stop(self, broker: Broker, *_: int) -> None:
        if broker.running is not None:
            self._fence(broker)
            broker.end(clean=True)

    def _start(self, broker: Broker, *_: int) -> None:
        if broker.running is not None:
            return
        self._active.pop(broker.broker_id, None)
        before = broker.epoch
        broker.begin()
        holders = {*self._image.isr, *self._image.eligible_leader_replicas}
        if broker.broker_id in holders:
            is_intact = before in (broker.manager.previous_broker_epoch, broker.manager.killed_broker_epoch)
            lost = frozenset[BrokerId]() if is_intact or len(holders) == 1 else frozenset({broker.broker_id})
            self._change(isr=self._isr_without(broker), lost=lost)
        self._register(broker)
        self._unfence(broker)
        self._tell(broker)

    def _fail_read(self, broker: Broker, *_: int) -> None:
        """A read fails."""
        if (partition := broker.running) is not None:
            partition.suspend(KafkaStorageError("the disk has failed"))

    def _cut(self, broker: Broker, *_: int) -> None:
        broker.is_isolated = True

    def _heal(self, broker: Broker, *_: int) -> None:
        broker.is_isolated = False

    def _fence(self, broker: Broker, *_: int) -> None:
        if self._active.pop(broker.broker_id, None) is not None and broker.broker_id in self._image.isr:
            self._change(isr=self._isr_without(broker))

    def _unfence(self, broker: Broker, *_: int) -> None:
        if broker.running is not None and broker.broker_id not in self._active:
            self._active[broker.broker_id] = broker.epoch
            if self._image.leader is None:
                self._change()

    def _move(self, broker: Broker, *_: int) -> None:
        """Makes another member of the ISR the leader."""
        image = self._image
        fit = broker.broker_id in image.isr and broker.broker_id in self._active
        if fit and image.leader not in (None, broker.broker_id):
            self._image = replace(
                image,
                leader=broker.broker_id,
                leader_epoch=LeaderEpoch(image.leader_epoch + 1),
                partition_epoch=PartitionEpoch(image.partition_epoch + 1),
            )

    def _unclean(self, broker: Broker, one: int, _: int) -> None:
        """Makes this broker the leader while every replica with the committed records is away."""
        self._start(broker)
        self._unfence(broker)
        if broker.broker_id in self._image.isr and len(self._image.isr) > 1:
            self._fence(broker)  # it was away for a moment
            self._active[broker.broker_id] = broker.epoch
        holders = (*self._image.isr, *self._image.eligible_leader_replicas)
        if broker.broker_id in holders or broker.broker_id not in self._active:
            return
        for holder in holders:
            if one % 2:
                self._kill(self._brokers[holder])
            self._fence(self._brokers[holder])
        self._change(live=frozenset({broker.broker_id}), imposed_leader=broker.broker_id)
        assert self._image.leader == broker.broker_id
        self._give_up()

    # --- the controllers -----------------------------------------------------------------------------------------

    def _register(self, broker: Broker) -> None:
        self._broker_epochs += 1
        broker.registered(BrokerEpoch(self._broker_epochs))

    def _change(self, *, live: frozenset[BrokerId] | None = None, **wanted: Any) -> None:
        active = LiveBrokers(frozenset(self._active) if live is None else live, frozenset())
        changed = PartitionChange(self._image, active, self.config, **wanted).build()
        if changed is not None:
            self._image = changed
            self.story.append(f"  {changed}")

    def _isr_without(self, broker: Broker) -> tuple[BrokerId, ...]:
        return tuple(member for member in self._image.isr if member != broker.broker_id)

    def _tell(self, broker: Broker) -> None:
        """The broker gets the newest metadata."""
        partition = broker.running
        if partition is None:
            return
        has_changed = broker.active_brokers != self._active
        broker.active_brokers.clear()
        broker.active_brokers.update(self._active)
        if self._image.leader == broker.broker_id:
            partition.lead(self._image, self.clock.monotonic_ms())
        else:
            partition.follow(self._image)
        if broker.has_failed:
            broker.has_failed = False
            if {*self._image.isr, *self._image.eligible_leader_replicas} - {broker.broker_id}:
                lost = frozenset({broker.broker_id})
                self._change(isr=self._isr_without(broker), lost=lost, new_leader_epoch=True)
            else:
                partition.resume()
        if has_changed and partition.leader is not None:
            partition.leader.carry_out(partition.leader.state.brokers_changed(self.clock.monotonic_ms()))

    def _response(self, broker: Broker) -> bool:
        """The controllers decide on the next ISR change that this leader requests; False if it requests none."""
        if not broker.proposals:
            return False
        leader, proposal = broker.proposals.pop(0)
        if leader is None or self._leads(broker) is not leader or broker.broker_id not in self._active:
            return False
        members = dict(proposal.broker_epochs)
        if proposal.leader_epoch < self._image.leader_epoch:
            response = IsrResult(ErrorCode.FENCED_LEADER_EPOCH)
        elif proposal.partition_epoch < self._image.partition_epoch:
            response = IsrResult(ErrorCode.INVALID_UPDATE_VERSION)
        elif any(epoch not in (None, self._active.get(member, -1)) for member, epoch in members.items()) or not (
            members.keys() <= self._active.keys()
        ):
            response = IsrResult(ErrorCode.INELIGIBLE_REPLICA)
        else:
            self._change(isr=tuple(sorted(proposal.isr)), leader_recovery_state=LeaderRecoveryState.RECOVERED)
            new = self._image
            response = IsrResult(ErrorCode.NONE, new.leader_epoch, new.partition_epoch, frozenset(new.isr))
        effects, _ = leader.state.alter_partition_answered(proposal, response, self.clock.monotonic_ms())
        leader.carry_out(effects)
        return True

    # --- replication ---------------------------------------------------------------------------------------------

    def _copy(self, broker: Broker, bytes_max: int, *, hold: bool) -> bool:
        """One round trip to the leader; False if there was nothing to send. With `hold` the answer stays in flight."""
        partition = broker.running
        if partition is None or partition.leader is not None or partition.leader_id is None or not partition.may_fetch:
            return False
        there = self._brokers[partition.leader_id]
        if broker.is_isolated or there.running is None:
            return False
        asking = FollowerSession(broker.broker_id, there.broker_id, Random(1))
        asking.partitions[partition.key] = partition
        answering = LeaderSession(
            broker.broker_id,
            broker.epoch,
            partitions={partition.key: there.running},
            clock=self.clock,
            wake=lambda: None,
            wake_later=lambda _: None,
        )
        with patch.object(leader_session, "PARTITION_BYTES_MAX", bytes_max):
            answering.receive(asking.request(broker.epoch, [partition.key], credit_bytes=1 << 20))
            answering.release_lazy()
            encoded = answering.next_response()
        answering.close()
        if encoded is None:
            return False
        response = ReplicaFetchResponse.FromString(encoded)
        if hold:
            broker.held.append((there.broker_id, response))
        else:
            self._held(broker)  # answers keep their order
            self._receive(broker, there.broker_id, response)
        return True

    def _receive(self, broker: Broker, leader_id: BrokerId, response: ReplicaFetchResponse) -> None:
        assert broker.running is not None
        asking = FollowerSession(broker.broker_id, leader_id, Random(1))
        asking.partitions[broker.running.key] = broker.running
        asking.receive(response)
        data = response.partitions[0]
        said = data.diverging_epoch or ErrorCode.of(data.error_code).name
        self.story.append(
            f"  {broker.broker_id} asked {leader_id} at {data.fetch_offset}: {said!s:.60}; {self._logs()}"
        )

    # --- rules ---------------------------------------------------------------------------------------------------

    def _leader(self) -> Broker | None:
        return None if self._image.leader is None else self._brokers[self._image.leader]

    @staticmethod
    def _leads(broker: Broker | None) -> LeaderReplica | None:
        return None if broker is None or broker.running is None else broker.running.leader

    def _give_up(self) -> None:
        """Only records that are committed from now on are guaranteed."""
        self._committed = {}
        self._first_epoch = self._image.leader_epoch

    def _deleting(self, broker: Broker, delete: Callable[[], object]) -> None:
        before = broker.records()
        delete()
        assert broker.running is not None
        start_offset = broker.running.log.log_start_offset
        self._deleted.update(record for record in before if record[0] < start_offset)

    def _check(self) -> None:
        running = [(broker, broker.running) for broker in self._brokers.values() if broker.running is not None]
        for broker, partition in running:
            if broker.conflicts.told:  # no disk loses anything here
                raise Violation(f"rule 36: broker {broker.broker_id} sees a conflict: {partition.guard.waits_for}")
            if partition.leader is None:
                continue
            high_watermark, leads = partition.high_watermark, (broker.broker_id, partition.leader.leader_epoch)
            if high_watermark < self._high_watermarks.get(leads, 0):
                raise Violation(f"rule 4: the high watermark of broker {broker.broker_id} fell to {high_watermark}")
            self._high_watermarks[leads] = high_watermark
            shown = [record for record in broker.records() if record[0] < high_watermark]
            self._ever_committed.update(shown)
            if partition.leader.leader_epoch >= self._first_epoch:
                for offset, value in shown:
                    if self._committed.setdefault(offset, value) != value:
                        raise Violation(f"rule 3: {self._committed[offset]!r} was at {offset}, and now {value!r} is")
        for broker, partition in running:
            found = set(broker.records())
            for record in found - self._ever_committed:
                if record[0] < partition.high_watermark:
                    raise Violation(f"rule 2: broker {broker.broker_id} shows {record}, which was never committed")
            if broker.broker_id in (*self._image.isr, *self._image.eligible_leader_replicas):
                for record in self._committed.items():
                    if record not in found and record not in self._deleted:
                        raise Violation(f"rule 3: broker {broker.broker_id} may lead without {record}: {self._logs()}")

    def _check_same(self) -> None:
        leader = self._leader()
        assert leader is not None and leader.running is not None
        if set(self._image.isr) != set(IDS):
            raise Violation(f"only {self._image.isr} are in sync: {self._logs()}")
        expected = set(leader.records())
        for broker in self._brokers.values():
            assert broker.running is not None
            found = set(broker.records())
            if found - expected or expected - found - self._deleted:
                raise Violation(f"rule 2: broker {broker.broker_id} has other records than its leader: {self._logs()}")
            if broker.running.high_watermark != leader.running.high_watermark:
                raise Violation(f"high watermarks differ: {self._logs()}")

    def _logs(self) -> str:
        return ", ".join(
            f"{broker.broker_id}: {broker.running.log.log_start_offset}..{broker.running.log.log_end_offset} "
            f"high watermark {broker.running.high_watermark}"
            for broker in self._brokers.values()
            if broker.running is not None
        )


async def _prepare(roll: UnpreparedAppend) -> None:
    await roll.prepare()


def draw(seed: int, count: int = 60) -> tuple[int, list[Step]]:
    """min.insync.replicas and the steps of a history. For odd seeds the steps are grouped by leadership."""
    random = Random(seed)
    min_isr = random.choice((1, 1, 2))
    if seed % 2:
        return min_isr, _leaderships(random, count)
    kinds = random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=count)
    return min_isr, [_step(random, kind) for kind in kinds]


def _step(random: Random, kind: str, place: int | None = None, one: int | None = None) -> Step:
    drawn = Step(kind, random.randrange(3), random.randrange(1000), random.randrange(1000))
    return drawn._replace(place=drawn.place if place is None else place, one=drawn.one if one is None else one)


def _leaderships(random: Random, count: int) -> list[Step]:
    """Steps grouped by leadership: in each, replicas copy records, some are deleted, and sometimes a
    broker is killed."""
    steps: list[Step] = []
    while len(steps) < count:
        for place in range(3):
            if random.random() < 0.6:
                steps.append(_step(random, "start", place))
            steps.append(_step(random, random.choice(("cut", "heal", "heal")), place))
        steps.append(_step(random, random.choice(("unclean", "unclean", "move", "move", "fence", "kill"))))
        steps += [_step(random, "deliver", place) for place in range(3)]
        for _ in range(random.randint(1, 3)):
            steps += [_step(random, "append", one=1), _step(random, "fetch")]
        steps += [_step(random, "sync"), _step(random, "alter")]
        if random.random() < 0.6:
            steps.append(_step(random, random.choice(("delete", "delete", "retain")), one=1))
        rest = ("fetch", "fetch", "alter", "checkpoint", "flush", "held", "tick")
        steps += [_step(random, random.choice(rest)) for _ in range(random.randint(0, 3))]
        if random.random() < 0.1:
            steps.append(_step(random, "fail_read"))
        if random.random() < 0.5:
            steps += [_step(random, "kill"), _step(random, "start")]
    return steps


def play(min_isr: int, steps: list[Step]) -> str | None:
    """Runs a history. Returns its log up to the broken rule; None if every rule held."""
    history = History(min_isr)
    try:
        for step in steps:
            history.take(step)
        history.settle()
    except Violation as error:
        return "\n".join([*history.story, str(error)])
    return None


def shortest(min_isr: int, steps: list[Step]) -> str | None:
    """The log of a failing history, without the steps that the failure does not need."""
    size = len(steps) // 2
    while size:
        place = 0
        while place < len(steps):
            fewer = steps[:place] + steps[place + size :]
            if play(min_isr, fewer) is None:
                place += size
            else:
                steps = fewer
        size //= 2
    return play(min_isr, steps)
