"""One run of replicas under transactions: pipelining producers, late and repeated requests, and random faults.

The coordinator is a model of a few lines, whose answers may be lost, or arrive after the marker that makes them wrong.
So this world reaches the races between question, marker and append thousands of times, which the world with the real
coordinator (`transactions.py`) seldom does.
"""

import asyncio
from collections.abc import Coroutine, Sequence
from random import Random
from typing import Any, Final

from harness.record_batches import record_batch
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition_request import Fetch, PartitionFetch, PartitionProduce
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.transactions.verification import ProducerTransaction, VerificationRequest
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import (
    BrokerId,
    LeaderEpoch,
    Offset,
    ProducerEpoch,
    ProducerId,
    TopicIdPartition,
    TopicPartition,
)
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import TransactionMarker, read_marker
from simulator.worlds.replica_run import TOPIC, Run
from simulator.worlds.replicas import ReplicaWorld, SimulatedBroker
from simulator.worlds.replication_oracles import Oracles, read_log

PARTITIONS: Final = 2
_BUSY_S: Final = 0.1


class ModelTransaction:
    """What a coordinator knows of one transactional id."""

    def __init__(self, producer_id: int) -> None:
        self.producer_id = ProducerId(producer_id)
        self.epoch = 0
        self.partitions: set[TopicPartition] = set()
        self.is_ending = False
        self.decisions: dict[int, bool] = {}  # by epoch: True if it was committed

    def response(self, question: VerificationRequest) -> list[ErrorCode]:
        """The decision about a question, at this moment."""
        if question.producer_epoch != self.epoch:
            return [ErrorCode.INVALID_PRODUCER_EPOCH] * len(question.partitions)
        if self.is_ending:
            return [ErrorCode.CONCURRENT_TRANSACTIONS] * len(question.partitions)
        if question.adds:
            self.partitions.update(question.partitions)
        return [
            ErrorCode.NONE if partition in self.partitions else ErrorCode.INVALID_TXN_STATE
            for partition in question.partitions
        ]


class ModelCoordinator:
    """Implements `TransactionVerifier`."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.transactions: dict[str, ModelTransaction] = {}
        self.loss = random.choice((0.0, 0.1, 0.3))
        self.delays_s = random.choice(((0.0, 0.001), (0.0, 0.001, 0.05), (0.001, 0.05, 0.5)))

    async def check(self, question: VerificationRequest) -> Sequence[ErrorCode]:
        await asyncio.sleep(self.random.choice(self.delays_s))
        transaction = self.transactions[question.transactional_id]
        for _ in range(10):
            if transaction.is_ending and question.producer_epoch >= transaction.epoch:
                await asyncio.sleep(_BUSY_S / 10)
        lost = [ErrorCode.NOT_ENOUGH_REPLICAS] * len(question.partitions)
        response = lost if self.random.random() < self.loss else transaction.response(question)
        await asyncio.sleep(self.random.choice(self.delays_s))
        return lost if self.random.random() < self.loss else response


class TransactionWorld(ReplicaWorld):
    """All brokers ask the same coordinator."""

    def __init__(self, loop: VirtualLoop, random: Random) -> None:
        self.coordinator = ModelCoordinator(random)
        super().__init__(loop, random)

    def new_broker(self, broker_id: BrokerId) -> SimulatedBroker:
        return _Broker(self, broker_id)


class _Broker(SimulatedBroker):
    cluster: TransactionWorld

    def new_manager(self, log_manager: LogManager, **more: Any) -> ReplicaManager:
        return super().new_manager(log_manager, verifier=self.cluster.coordinator, **more)


class TransactionOracles(Oracles):
    """The rules of replication, and T3, T4, T9, T10, T12, T17 and T18 of transactions."""

    def __init__(self, cluster: TransactionWorld) -> None:
        super().__init__(cluster)
        self._world = cluster
        self._stable: dict[tuple[int, TopicIdPartition, int], int] = {}
        self.written: dict[tuple[int, int], set[bytes]] = {}  # acked values by producer id and epoch
        self.read: dict[int, list[tuple[int, bytes]]] = {}  # what readers of committed records got, by partition
        self.read_to: dict[int, int] = {}
        self.ended = 0
        self._found: set[bytes] = set()

    def step(self) -> None:
        super().step()
        for broker, partition in self.replicas():
            stable = partition.last_stable_offset
            assert partition.log.log_start_offset <= stable <= partition.high_watermark, f"T17: {partition}"
            if partition.leader is not None:
                key = (id(partition.leader), partition.topic_id_partition, broker.broker_id)
                assert stable >= self._stable.get(key, 0), f"T17: the last stable offset of {partition} fell"
                self._stable[key] = stable

    def healed(self) -> bool:
        idle = not any(each.is_ending or each.partitions for each in self._world.coordinator.transactions.values())
        return idle and super().healed()

    def finish(self) -> None:
        super().finish()
        for _, partition in self.replicas():
            assert partition.last_stable_offset == partition.high_watermark, f"T9: {partition} has an open transaction"
        for number in range(PARTITIONS):
            replica = next(each for _, each in self.replicas() if each.topic_id_partition.partition == number)
            committed = self._committed(replica.log)
            expected = sorted(each for each in committed if each[0] < self.read_to[number])
            assert self.read[number] == expected, f"T3, T18: a reader of partition {number} got something else"
        missing = {
            value
            for transaction in self._world.coordinator.transactions.values()
            for epoch, commits in transaction.decisions.items()
            if commits
            for value in self.written.get((transaction.producer_id, epoch), ())
        } - self._found
        assert not missing, f"T4: {missing} were acked and committed"

    def _committed(self, log: PartitionLog) -> set[tuple[int, bytes]]:
        """Checks the batches of each transaction, and returns offset and value of the committed records."""
        by_id = {each.producer_id: each for each in self._world.coordinator.transactions.values()}
        committed: set[tuple[int, bytes]] = set()
        opened: dict[int, list[tuple[int, bytes]]] = {}
        last: dict[int, tuple[int, int]] = {}  # producer epoch and last sequence
        for data in read_log(log).values():
            [(_, header)] = batches(data)
            producer_id, epoch = header.producer_id, header.producer_epoch
            if producer_id not in by_id:
                continue
            before = last.get(producer_id, (-1, -1))
            assert epoch >= before[0], f"T10: producer {producer_id} wrote in epoch {epoch} after {before[0]}"
            if header.is_control:
                marker = read_marker(data, header)
                assert marker is not None
                records = opened.pop(producer_id, [])
                self.ended += bool(records)
                if marker.commits:
                    committed.update(records)
                last[producer_id] = epoch, -1
                continue
            expected = before[1] + 1 if epoch == before[0] else 0
            assert header.base_sequence == expected, f"T12: {producer_id} in epoch {epoch} has {header.base_sequence}"
            last[producer_id] = epoch, header.last_sequence
            opened.setdefault(producer_id, []).extend(
                (record.offset, record.value or b"") for record in read_batch(data)
            )
        assert not opened, f"T9: {opened} were never decided"
        self._found = self._found | {value for _, value in committed}
        return committed

    @staticmethod
    def _check_sequences(tp: TopicIdPartition, log: dict[int, bytes]) -> None:
        """`_committed` does it, as markers and new epochs count there."""


class TransactionRun(Run):
    """The run of one seed."""

    cluster: TransactionWorld
    oracles: TransactionOracles

    def make_world(self, loop: VirtualLoop) -> ReplicaWorld:
        return TransactionWorld(loop, self.random)

    def make_oracles(self) -> Oracles:
        return TransactionOracles(self.cluster)

    def clients(self) -> list[Coroutine[Any, Any, None]]:
        clients = [self._transact(100 + number) for number in range(4)]
        return [*clients, self._produce_carelessly(0), *(self._read(number) for number in range(PARTITIONS))]

    # --- producers -------------------------------------------------------------------------------------------

    async def _transact(self, producer_id: int) -> None:
        """Writes one transaction after the other, and has the coordinator end each of them."""
        name, random = f"id-{producer_id}", self.random
        transaction = self.cluster.coordinator.transactions[name] = ModelTransaction(producer_id)
        late: list[asyncio.Task[None]] = []
        ending: asyncio.Task[None] | None = None
        while self.running:
            numbers = random.sample(range(PARTITIONS), random.randint(1, PARTITIONS))
            written = await asyncio.gather(*(self._write(name, transaction, number, late) for number in numbers))
            if ending is not None:
                await ending
            # It may also have timed out, while requests are still on their way.
            ending = asyncio.create_task(self._end(transaction, commits=all(written) and random.random() < 0.7))
            await asyncio.wait((ending,), timeout=random.choice((0.0, 60.0)))
        if ending is not None:
            await ending
        await asyncio.gather(*late)

    async def _write(
        self, name: str, transaction: ModelTransaction, number: int, late: list[asyncio.Task[None]]
    ) -> bool:
        """Sends batches to one partition, several at a time and each until it is acked. False if it gives up."""
        epoch, random = transaction.epoch, self.random
        values = [f"{name}-{epoch}-{number}-{sequence}".encode() for sequence in range(random.randint(1, 6))]
        unacked = [
            bytes(
                record_batch(
                    [value],
                    timestamps=self.cluster.brokers[BrokerId(1)].clock.wall_ms(),
                    producer_id=transaction.producer_id,
                    producer_epoch=epoch,
                    base_sequence=sequence,
                    transactional=True,
                )
            )
            for sequence, value in enumerate(values)
        ]
        for _ in range(random.choice((3, 30))):
            broker = self._believed_leader(number)
            if broker is not None and broker.manager is not None:
                flight = [self._send(broker, name, number, batch) for batch in unacked[: random.randint(1, 5)]]
                if random.random() < 0.1:  # a request that arrives much later, perhaps in another transaction
                    late.append(asyncio.create_task(self._send_late(name, number, unacked[0])))
                errors = await asyncio.gather(*flight)
                acked = next((place for place, error in enumerate(errors) if error), len(errors))
                del unacked[:acked]
                if not unacked:
                    self.oracles.written.setdefault((transaction.producer_id, epoch), set()).update(values)
                    self.acks += len(values)
                    return True
                if acked < len(errors) and not errors[acked].retriable:
                    return False
            await asyncio.sleep(random.choice((0.001, 0.02, 0.1)))
        return False

    async def _send(self, broker: SimulatedBroker, name: str, number: int, batch: bytes) -> ErrorCode:
        if broker.manager is None:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        request = PartitionProduce(TOPIC, None, number, None, batch)
        produced = broker.manager.appender.produce([request], -1, 300, ProducerTransaction(name))
        try:
            async with asyncio.timeout(self.random.choice((0.3, 20))):  # the client may disconnect
                [outcome] = await produced
        except TimeoutError:
            return ErrorCode.REQUEST_TIMED_OUT
        return outcome.error if broker.running else ErrorCode.REQUEST_TIMED_OUT

    async def _send_late(self, name: str, number: int, batch: bytes) -> None:
        await asyncio.sleep(self.random.choice((0.05, 0.5, 2.0)))
        if (broker := self._believed_leader(number)) is not None:
            await self._send(broker, name, number, batch)

    # --- the coordinator's markers ---------------------------------------------------------------------------

    async def _end(self, transaction: ModelTransaction, *, commits: bool) -> None:
        """Decides the transaction, and writes its markers until every partition has one."""
        transaction.decisions[transaction.epoch] = commits
        transaction.epoch += 1
        transaction.is_ending = True
        marker = TransactionMarker(transaction.producer_id, ProducerEpoch(transaction.epoch), LeaderEpoch(0), commits)
        await asyncio.gather(*(self._mark(partition, marker) for partition in sorted(transaction.partitions)))
        transaction.partitions.clear()
        transaction.is_ending = False

    async def _mark(self, partition: TopicPartition, marker: TransactionMarker) -> None:
        while True:
            broker = self._believed_leader(partition.partition)
            if broker is not None and broker.manager is not None:
                written = broker.manager.appender.append_marker(partition, None, marker, 2, 300)
                error = await written
                if error is ErrorCode.NONE and broker.running and self.random.random() > 0.1:
                    return
                assert error is ErrorCode.NONE or error.retriable, f"T15: {error.name} for {marker}"
            await asyncio.sleep(self.random.choice((0.001, 0.02, 0.1)))

    # --- consumers -------------------------------------------------------------------------------------------

    async def _read(self, number: int) -> None:
        """Reads committed records from any replica."""
        offset, seen = Offset(0), self.oracles.read.setdefault(number, [])
        self.oracles.read_to[number] = 0
        while self.running:
            running = [broker for broker in self.cluster.brokers.values() if broker.manager is not None]
            if not running or (manager := self.random.choice(running).manager) is None:
                await asyncio.sleep(0.05)
                continue
            size = self.random.choice((1, 300, 1 << 20))
            request = PartitionFetch(TOPIC, None, number, None, offset, size)
            fetch = Fetch([request], 200, 1, 1 << 20, read_committed=True, from_any_replica=True)
            [outcome] = outcomes = manager.reader.read(fetch)
            more_records = manager.reader.wait_for_records(fetch, outcomes)
            if more_records is not None:
                await more_records
                [outcome] = manager.reader.read(fetch)
            aborted, dropped = list(outcome.aborted_transactions or ()), set[int]()
            for position, header in batches(outcome.records):
                data = bytes(outcome.records[position : position + header.size_bytes])
                while aborted and aborted[0].first_offset <= header.last_offset:
                    dropped.add(aborted.pop(0).producer_id)
                if header.is_control:
                    dropped.discard(header.producer_id)
                elif header.is_transactional and header.producer_id not in dropped:
                    seen += [(each.offset, each.value or b"") for each in read_batch(data) if each.offset >= offset]
                offset = Offset(header.next_offset)
                self.oracles.read_to[number] = offset
            await asyncio.sleep(self.random.choice((0.0, 0.01)))


def play(seed: int) -> None:
    """Runs a seed, and prints the state of the cluster if a rule breaks."""
    runs: list[TransactionRun] = []

    async def main(loop: VirtualLoop) -> None:
        runs.append(TransactionRun(loop, seed))
        try:
            await runs[0].run()
        except BaseException:
            print(f"KLAMM_SEED={seed}")
            print(runs[0].cluster.describe())
            raise

    run_virtual(main)
    print(f"seed {seed}: acks {runs[0].acks} transactions with records {runs[0].oracles.ended}")
