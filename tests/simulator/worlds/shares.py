"""A small world for share groups: the world of transactions, in which a share group reads the topic "out".

Share partition managers, coordinators, the writer of dead letters, logs and replicas are real (`share_broker.py`).
Faults strike between any two writes. In some histories the jobs are written in transactions, of which some abort.

Run one history with `play(seed)`; it raises the first broken rule.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from random import Random
from typing import Final

from harness.virtual_loop import VirtualClock, VirtualLoop
from klamm.broker.bucket.downloading import BROKER
from klamm.broker.replication.partition import Partition
from klamm.broker.shares.delivery_rules import DeliveryRules
from klamm.broker.shares.stored_state import LEASE_MS
from klamm.cluster.records import CONFIG_RESOURCE_GROUP
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.command_pb2 import ALTER_CONFIG_SET, IncrementalAlterConfigsCommand
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records_pb2 import ReadRequest, Record
from simulator.ledger import Place
from simulator.oracles.breach import Breach
from simulator.oracles.share_oracle import ShareOracle, values_in
from simulator.oracles.stored_share_oracle import StoredShareOracle
from simulator.oracles.transactions.listening import STATE_TOPIC
from simulator.worlds.share_broker import ShareBroker
from simulator.worlds.share_clients import DEAD_LETTERS, GROUP, JOBS, Member, produce
from simulator.worlds.share_faults import STRIKES
from simulator.worlds.share_workers import Worker
from simulator.worlds.transaction_clients import SOURCE
from simulator.worlds.transactions import TransactionWorld, play_in

FAULTS: Final = (
    *("move", "move", "usurp", "usurp", "depose", "depose", "kill", "kill", "kill_all", "cut", "cut_controller"),
    *("lag", "calm", "clean", "crash_member", "reset", "delete_records", "refuse_dead_letters", "damage", "unclean"),
    *("outrun", "outrun", "strand", "refuse_dead_letters", "unclean"),
)
_PLAYED_S_MAX: Final = 6.0
_DRAINED_WITHIN_S: Final = 10.0
_ATTEMPTS_MAX: Final = 500
_EARLIEST: Final = -2


class ShareWorld(TransactionWorld):
    """Brokers, a producer and the members of one share group, under faults that a seed decides."""

    brokers: dict[BrokerId, ShareBroker]  # type: ignore[assignment]
    moved_topics = (JOBS, JOBS, JOBS, OFFSETS_TOPIC, OFFSETS_TOPIC, DEAD_LETTERS)
    strikes = STRIKES
    faults: tuple[str, ...] = FAULTS
    release_delays_ms: tuple[int, ...] = ()
    has_long_jobs = True

    def __init__(self, loop: VirtualLoop, random: Random) -> None:
        super().__init__(loop, random)
        choice = random.choice
        self.rules = DeliveryRules(
            choice((2, 3, 5)), choice((200, 500)), choice((4, 12, 100)), choice((0, 30)), 100, random.random() < 0.7
        )
        self.is_read_committed = random.random() < 0.5
        self.is_from_earliest = random.random() < 0.5
        self.late_requests = choice((0.0, 0.0, 0.1))  # how many requests between brokers come late for certain
        self.oracle = ShareOracle(self.hooks, self.report, self.rules, VirtualClock(loop).monotonic_ms)
        self.stored = StoredShareOracle(self.hooks, self.report)
        self.members: dict[asyncio.Task[None], Member] = {}
        self.stopped_members: list[Member] = []
        self.required_from: dict[int, int] = {}  # by partition: from this offset on, no record may be skipped
        # Deleted records come back if all replicas are killed before a checkpoint. The group need not go back for them.
        self.deleted_below: dict[int, int] = {}
        self.job_numbers = itertools.count()
        self._revived: set[tuple[int, bytes | None]] = set()  # offsets and values
        self.producer_connection = self.new_connection()
        self.is_resetting = self.is_damaged = self.has_lost_records = False
        self._member_numbers = itertools.count()

    def new_broker(self, broker_id: BrokerId) -> ShareBroker:
        return ShareBroker(self, broker_id)

    def name_of(self, place: Place) -> TopicIdPartition:
        return TopicIdPartition(self.image.topics[place.topic].topic_id, place.partition)

    def committed_end(self, topic: str, number: int) -> int:
        """The highest high watermark of the partition's running replicas."""
        return max((replica.high_watermark for replica in self._replicas(topic, number)), default=0)

    def _replicas(self, topic: str, number: int) -> list[Partition]:
        managers = [broker.manager for broker in self.brokers.values() if broker.manager is not None]
        return [replica for manager in managers if (replica := manager.partitions.get(topic, number)) is not None]

    # --- clients ---------------------------------------------------------------------------------------------

    def new_member(self, kind: type[Member] = Member) -> Member:
        return kind(self, f"m{next(self._member_numbers)}", Random(self.random.getrandbits(32)))

    def start_member(self, kind: type[Member] = Member) -> None:
        member = self.new_member(kind)
        self.members[task := asyncio.create_task(member.run(), name=member.member_id)] = member
        self._tasks.append(task)

    def stop_member(self, task: asyncio.Task[None]) -> None:
        task.cancel()
        self.stopped_members.append(self.members.pop(task))

    def joined(self) -> None:
        """A member is in the group, so the group must get every record that is written from now on."""
        for _, number in self.outputs if len(self.required_from) < len(self.outputs) else ():
            replicas = self._replicas(JOBS, number)
            if self.is_from_earliest:
                self.required_from.setdefault(number, 0)
            elif len(replicas) == len(self.partition(JOBS, number).replicas):
                self.required_from.setdefault(number, max(replica.log.log_end_offset for replica in replicas))

    async def _produce(self) -> None:
        random = Random(self.random.getrandbits(32))
        while not self.stopping:
            await produce(self, random)
            await asyncio.sleep(random.choice((0.01, 0.1, 0.4)))

    # --- a history -------------------------------------------------------------------------------------------

    def _create_topics(self) -> None:
        random = self.random

        def create(topic: str, partitions: int, **configs: str) -> None:
            self.create_topic(topic, [random.sample(sorted(self.brokers), 2) for _ in range(partitions)], **configs)

        compacted = {"cleanup_policy": "compact,delete", "segment_bytes": "500", "min_cleanable_dirty_ratio": "0.01"}
        self.outputs = [Place(JOBS, number) for number in range(random.choice((1, 2)))]
        create(JOBS, len(self.outputs), **random.choice(({}, {}, {}, compacted)))
        # A segment must hold the largest snapshot, which has a range between any two aborted transactions.
        create(OFFSETS_TOPIC, 1, cleanup_policy="compact", segment_bytes=random.choice(("4000", "1000000")))
        create(DEAD_LETTERS, 1, errors_deadletterqueue_group_enable="true")
        if random.random() < 0.2:
            create(STATE_TOPIC, 1, cleanup_policy="compact")
            create(SOURCE, 1)
            self.begin("a")

    def _configure_group(self) -> None:
        settings = {
            "share.auto.offset.reset": "earliest" if self.is_from_earliest else "latest",
            "share.isolation.level": "read_committed" if self.is_read_committed else "read_uncommitted",
            "share.delivery.count.limit": self.rules.delivery_count_limit,
            "share.retry.backoff.ms": self.rules.retry_backoff_ms,
            "share.retry.backoff.max.ms": self.rules.retry_backoff_max_ms,
            "errors.deadletterqueue.topic.name": DEAD_LETTERS if self.rules.has_dead_letters else "",
            "errors.deadletterqueue.copy.record.enable": self.random.choice(("true", "true", "false")),
        }
        command = IncrementalAlterConfigsCommand()
        resource = command.resources.add(resource_type=CONFIG_RESOURCE_GROUP, resource_name=GROUP)
        for name, value in settings.items():
            resource.configs.add(name=name, operation=ALTER_CONFIG_SET, value=str(value))
        (outcome,) = self.controller.run(incremental_alter_configs=command).response.incremental_alter_configs.resources
        assert not outcome.error_code, outcome

    async def play(self, faults: int, appends: int) -> None:
        """Runs one history, up to a number of appends. :raises Breach: a rule was broken."""
        random = self.random
        await self.start()
        self._configure_group()
        self._create_topics()
        self._faults = sorted((random.randrange(appends), random.choice(self.faults)) for _ in range(faults))
        self._tasks.append(asyncio.create_task(self._produce()))
        await asyncio.sleep(random.choice((0.0, 0.1)))
        while self.is_resetting:  # a reset needs an empty group, and stops only the members that it finds at its start
            await asyncio.sleep(0.05)
            self.check()
        for _ in range(random.choice((1, 2, 3))):
            self.start_member()
        for _ in range(random.choice((0, 1, 2)) if self.has_long_jobs else 0):
            self.start_member(Worker)
        ends_s = self.loop.time() + _PLAYED_S_MAX
        while (self.append_count < appends and self.loop.time() < ends_s) or not self._faults_have_ended():
            await asyncio.sleep(0.05)
            self.check()
        self._faults.clear()
        await self._drain()
        await self._check_end()
        self.check()

    async def _drain(self) -> None:
        """S6: after the last fault, one member at each leader finishes all records, and is woken for new ones."""
        self.stopping = True
        for task in list(self.members):
            self.stop_member(task)
        self.late_requests = 0.0
        await self.settle()
        await self.until_true(self.new_member().heartbeat)
        for broker in self.brokers.values():
            numbers = [number for _, number in self.outputs if self.partition(JOBS, number).leader == broker.broker_id]
            self._tasks.append(asyncio.create_task(self.new_member().drain(broker, numbers)))
        await self._until_drained(_DRAINED_WITHIN_S)
        await produce(self, self.random)
        await asyncio.sleep(LEASE_MS / 1000)  # a leader may have loaded the state just now
        await self._until_drained(0.0)  # only one look, because a look wakes members

    async def until_true(self, attempt: Callable[[], Awaitable[bool]]) -> None:
        """Repeats a request until it succeeds."""
        for _ in range(_ATTEMPTS_MAX):
            if await attempt():
                return
            await asyncio.sleep(0.2)
        raise AssertionError(f"liveness: {attempt} has failed {_ATTEMPTS_MAX} times")

    def _faults_have_ended(self) -> bool:
        return all(task.done() for task in self._tasks if task.get_name() in self.strikes)

    async def _until_drained(self, within_s: float) -> None:
        deadline_s = self.loop.time() + within_s
        while True:
            await asyncio.sleep(0.2)
            self.check()
            described = await self._leader(OFFSETS_TOPIC).groups.share_offsets.describe(GROUP, None)
            lags = [each.progress and each.progress.lag for each in described.partitions]
            if lags == [0] * len(self.outputs):
                return
            if self.loop.time() > deadline_s:
                self.note(self.describe())
                raise Breach("S6", f"after the last fault, records still wait for a member that is there: {described}")

    def _leader(self, topic: str) -> ShareBroker:
        return self.brokers[self.partition(topic, 0).leader or min(self.brokers)]

    def note_revived_records(self) -> None:
        """Call it after an unclean election. It notes the exception of rule S3: records in the new leader's log that
        were never committed, at offsets where the group has got other records.
        """
        leader = self.partition(JOBS, 0).leader
        if leader is None:
            return
        delivered = {offset: value for number, offset, value in self.oracle.jobs if number == 0}
        for path, data in self.brokers[leader].disk.contents().items():
            if f"/{JOBS}-0/" in path and path.endswith(".log"):
                values = values_in(data).items()
                self._revived |= {(offset, value) for offset, value in values if delivered.get(offset, value) != value}

    async def _check_end(self, has_copy: Callable[[Record], bool] = lambda _: False) -> None:
        required, aborted = [], []
        for _, number in self.outputs:
            everything = await self._read(JOBS, number, read_committed=False)
            visible = await self._read(JOBS, number, read_committed=True) if self.is_read_committed else everything
            first = max(self.required_from[number], self.deleted_below.get(number, 0))
            compacted = self._compacted_anywhere(number, everything)
            required += [record for record in visible if record.offset >= first and record.offset not in compacted]
            offsets = {record.offset for record in visible}
            aborted += [record for record in everything if record.offset not in offsets]
        required = [record for record in required if not has_copy(record)]
        required = [record for record in required if (record.offset, record.value) not in self._revived]
        self.oracle.check_end(required, aborted, await self._read(DEAD_LETTERS, 0, read_committed=False))

    def _compacted_anywhere(self, number: int, records: list[Record]) -> set[int]:
        """The offsets of superseded records that a replica no longer has. While it led, it could not deliver them."""
        if not self.image.topic_config(JOBS).compacted:
            return set()
        latest = {record.key: record.offset for record in records}
        superseded = {record.offset for record in records if latest[record.key] != record.offset}
        kept = set(superseded)
        for broker_id in self.partition(JOBS, number).replicas:
            files = self.brokers[broker_id].disk.contents().items()
            segments = [data for path, data in files if f"/{JOBS}-{number}/" in path and path.endswith(".log")]
            kept &= {offset for data in segments for offset in _offsets_in(data)}
        return superseded - kept

    async def _read(self, topic: str, number: int, *, read_committed: bool) -> list[Record]:
        records: list[Record] = []
        request = ReadRequest(
            topic=topic, partition=number, offset=_EARLIEST, max_records=10_000, read_committed=read_committed
        )
        while True:
            response, _ = await self._leader(topic).forwarder.read_jobs(request, 1 << 20, 5_000, BROKER)
            records += response.records
            if response.next_offset >= response.end_offset:
                return records
            request.offset = response.next_offset
            await asyncio.sleep(0.001)


def _offsets_in(segment: bytes) -> Iterator[int]:
    """Up to the first damage that makes it unreadable."""
    with suppress(CorruptRecordError):
        for position, header in batches(segment):
            yield from (record.offset for record in read_batch(segment[position : position + header.size_bytes]))


def play(seed: int, *, faults: int = 4, appends: int = 80) -> ShareWorld:
    """Runs the history of a seed. :raises Breach: a rule was broken."""
    return play_in(ShareWorld, seed, faults, appends)
