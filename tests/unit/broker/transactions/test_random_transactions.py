"""Random histories of one transactional id: its producers, its coordinator, and the partitions that they write to.

Requests and answers are lost, repeated, and held back past the next transaction. The log refuses batches, or does not
say what became of them. The coordinator moves between any two writes. Controllers are out of producer ids for a while.
The highest epoch is 3, so that producer ids are used up all the time.

The partitions follow the rules of KIP-890 for their leaders, and the producers those of its clients (protocol 2).
"""

from collections import defaultdict
from collections.abc import Callable, Generator
from dataclasses import dataclass
from random import Random
from typing import Any, Final

import pytest
from harness.transactional_id import NAME, TransactionalId
from klamm.broker.coordination.effects import Ticket
from klamm.broker.transactions.decisions import Request, Response
from klamm.broker.transactions.metadata import ProducerIdAndEpoch, TransactionState
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionPartition,
)
from klamm.broker.transactions.transaction import Markers
from klamm.proto.errors import ErrorCode

EPOCH_MAX: Final = 3
TIMEOUT_MS: Final = 10_000
PARTITIONS: Final = tuple(TransactionPartition("t", number) for number in range(4))
PASSING: Final = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
}
ABORTABLE: Final = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.REQUEST_TIMED_OUT)
"""What a producer may be told of a record that it then aborts. The second one comes from the producer itself, while the
record may still be on its way."""


@dataclass
class Record:
    """One record of a partition. `committed` is None until its transaction is decided there."""

    producer: ProducerIdAndEpoch
    transaction: int
    sequence: int
    committed: bool | None = None


class Partition:
    """What a leader allows."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self._epochs: dict[int, int] = {}  # by producer id
        self._open: dict[int, int] = {}  # the epoch of the open transaction by producer id
        self._guards: dict[int, object] = {}
        self._coordinator_epoch = 0

    @property
    def is_quiet(self) -> bool:
        """True if nobody has to wait for a transaction."""
        return not self._open

    def guard(self, producer: ProducerIdAndEpoch) -> object | None:
        """None if the producer's transaction is open here. Else what must still stand when the coordinator has said
        yes (KAFKA-14884)."""
        if self._open.get(producer.producer_id) == producer.producer_epoch:
            return None
        return self._guards.setdefault(producer.producer_id, object())

    def append(self, record: Record, guard: object | None) -> ErrorCode:
        producer_id, epoch = record.producer
        if epoch < self._epochs.get(producer_id, -1):
            return ErrorCode.INVALID_PRODUCER_EPOCH
        same = [each for each in self.records if each.producer == record.producer]
        if record.sequence < len(same):
            return ErrorCode.NONE  # a repeated batch
        if guard is not None and self._guards.get(producer_id) is not guard:
            return ErrorCode.CONCURRENT_TRANSACTIONS
        if guard is None and self._open.get(producer_id) != epoch:
            return ErrorCode.CONCURRENT_TRANSACTIONS
        assert record.sequence == len(same), "a batch is missing"
        self._guards.pop(producer_id, None)
        self._epochs[producer_id] = self._open[producer_id] = epoch
        self.records.append(record)
        return ErrorCode.NONE

    def mark(self, markers: Markers, coordinator_epoch: int) -> ErrorCode:
        assert markers.transaction_version == 2
        if coordinator_epoch < self._coordinator_epoch:
            return ErrorCode.TRANSACTION_COORDINATOR_FENCED
        producer_id, epoch = markers.producer
        last = self._epochs.get(producer_id, -1)
        if epoch < last or (epoch == last and producer_id in self._open):
            return ErrorCode.INVALID_PRODUCER_EPOCH  # made for an earlier transaction
        self._coordinator_epoch = coordinator_epoch
        self._epochs[producer_id] = epoch
        self._guards.pop(producer_id, None)
        if self._open.pop(producer_id, None) is not None:
            for record in self.records:
                if record.producer.producer_id == producer_id and record.committed is None:
                    record.committed = markers.commits
        return ErrorCode.NONE


@dataclass
class Producer:
    """A process that uses the id. It waits for one answer at a time, and sends its request again if none comes."""

    steps: Generator[Callable[[], None], Any] | None = None  # None: it has ended
    send: Callable[[], None] = lambda: None
    attempt: int = 0
    failed_with: ErrorCode | None = None  # it has given up


class World:
    """Everything together. Each event is drawn from the seed."""

    def __init__(self, seed: int, *, takes_over: bool, expiration_ms: int = 10**9) -> None:
        self.random = Random(seed)
        self.one = TransactionalId(epoch_max=EPOCH_MAX, expiration_ms=expiration_ms)
        self.partitions = {partition: Partition() for partition in PARTITIONS}
        self.messages: list[Callable[[], None]] = []  # on their way
        self.waiting: dict[Ticket, Callable[[Response], None]] = {}
        self.marked: set[TransactionPartition] = set()  # of those that the current markers are for
        self.producers: list[Producer] = []
        self.takes_over = takes_over
        self.is_calm = False
        self.transactions = 0
        self.results: dict[int, bool] = {}  # whether a transaction was committed, as its producer was told
        self.sent_commits: set[ProducerIdAndEpoch] = set()
        self.ends: dict[tuple[ProducerIdAndEpoch, bool], ProducerResult] = {}
        self.taken_over: list[tuple[int, ProducerIdAndEpoch]] = []  # states in the log by then, and the new producer
        self.next_producer_id: int | None = None  # while the controllers give none
        self.start_producer()
        if not takes_over:
            # The first request of a process cannot be told from that of another one, so it must not come again later.
            while self.messages:
                self.messages.pop()()
                self.one.replicate()
                self.collect()
                if self.transactions:
                    break

    # --- producers ---

    def start_producer(self) -> None:
        producer = Producer()
        producer.steps = self.program(producer)
        self.producers.append(producer)
        self.proceed(producer, None)

    def proceed(self, producer: Producer, result: Any) -> None:
        """The producer gets an answer, and sends its next request."""
        assert producer.steps is not None
        producer.attempt += 1
        try:
            producer.send = producer.steps.send(result)
        except StopIteration:
            producer.steps, producer.send = None, lambda: None
        producer.send()

    def program(self, me: Producer) -> Generator[Callable[[], None], Any]:
        """Transactions one after the other, as clients of KIP-890 make them."""
        current = yield from self.until_decided(me, InitProducerIdRequest(NAME, TIMEOUT_MS))
        if current is None:
            return
        self.taken_over.append((len(self.one.states(self.one.replicated)), current))
        while not self.is_calm:
            self.transactions += 1
            transaction, can_commit = self.transactions, True
            sequences: dict[TransactionPartition, int] = defaultdict(int)
            for partition in self.random.choices(PARTITIONS, k=self.random.randrange(1, 5)):
                record = Record(current, transaction, sequences[partition])
                error = ErrorCode.CONCURRENT_TRANSACTIONS
                while error in PASSING:
                    error = yield lambda p=partition, r=record: self.produce(me, p, r)  # type: ignore[misc]
                if error not in (ErrorCode.NONE, *ABORTABLE):
                    me.failed_with = error
                    return
                if error is not ErrorCode.NONE:
                    can_commit = False
                    break
                sequences[partition] += 1
            chance = self.random.random()
            commits = can_commit and chance < 0.7
            if commits:
                self.sent_commits.add(current)
            request: Request = self.end_of(current, commits=commits)
            if chance > 0.95:  # after some errors, clients abort in this way
                request = InitProducerIdRequest(NAME, TIMEOUT_MS, *current)
            following = yield from self.until_decided(me, request)
            if following is ErrorCode.TRANSACTION_ABORTABLE:
                commits = False
                following = yield from self.until_decided(me, self.end_of(current, commits=False))
            if following is None:
                return
            self.results[transaction] = commits
            current = following

    def end_of(self, producer: ProducerIdAndEpoch, *, commits: bool) -> EndTransactionRequest:
        return EndTransactionRequest(NAME, *producer, commits, client_version=2)

    def until_decided(self, me: Producer, request: Request) -> Generator[Callable[[], None], Any, Any]:
        """The id and epoch to go on with; None if the producer must give up."""
        while True:
            result = yield lambda: self.to_coordinator(me, request)
            if result is ErrorCode.REQUEST_TIMED_OUT:
                continue
            if result.error is ErrorCode.TRANSACTION_ABORTABLE:
                return result.error
            if result.error is ErrorCode.NONE:
                return ProducerIdAndEpoch(result.producer_id, result.producer_epoch)
            if result.error not in PASSING:
                me.failed_with = result.error
                return None

    # --- messages ---

    def response_to(self, producer: Producer) -> Callable[[Any], None]:
        """Where the answer to the current request goes. It may come too late."""
        attempt = producer.attempt

        def arrived(result: Any) -> None:
            if producer.attempt == attempt:
                self.proceed(producer, result)

        return lambda result: self.messages.append(lambda: arrived(result))

    def to_coordinator(self, producer: Producer, request: Request) -> None:
        result = self.response_to(producer)
        self.messages.append(lambda: self.ask(request, result))

    def ask(self, request: Request, result: Callable[[Response], None]) -> None:
        def checked(got: Response) -> None:
            if isinstance(got, ProducerResult) and got.error is ErrorCode.NONE:
                assert got.producer_epoch < EPOCH_MAX, "T22: a client got the highest epoch"
                if isinstance(request, EndTransactionRequest):
                    ended = ProducerIdAndEpoch(request.producer_id, request.producer_epoch), request.commits
                    assert self.ends.setdefault(ended, got) == got, "T5: a repeated end got another answer"
            result(got)

        self.waiting[self.one.send(request)] = checked

    def produce(self, producer: Producer, partition: TransactionPartition, record: Record) -> None:
        result, leader = self.response_to(producer), self.partitions[partition]

        def arrived() -> None:
            guard = leader.guard(record.producer)
            if guard is None:
                result(leader.append(record, None))
                return
            question = AddPartitionsRequest(NAME, *record.producer, (partition,), client_version=2)
            self.messages.append(
                lambda: self.ask(question, lambda got: self.messages.append(lambda: checked(got, guard)))
            )

        def checked(got: Any, guard: object) -> None:
            (error,) = got
            if error is ErrorCode.PRODUCER_FENCED:
                error = ErrorCode.INVALID_PRODUCER_EPOCH
            result(leader.append(record, guard) if error is ErrorCode.NONE else error)

        self.messages.append(arrived)

    # --- events ---

    def step(self) -> None:
        chance, one = self.random.random(), self.one
        if self.random.random() < 0.05:
            one.refusal = None
        if chance < 0.55:
            self.deliver()
        elif chance < 0.75:
            one.replicate_next()
        elif chance < 0.85:
            self.mark()
        elif chance < 0.90:
            one.pass_time(self.random.randrange(400))
        elif chance < 0.93:
            self.time_out(self.random.choice(self.producers))
        else:
            self.fail(chance)
        self.collect()

    def time_out(self, producer: Producer) -> None:
        """The producer waits no longer for the answer."""
        if producer.steps is None:
            return
        if self.random.random() < 0.2:
            self.proceed(producer, ErrorCode.REQUEST_TIMED_OUT)
        else:
            producer.attempt += 1
            producer.send()

    def fail(self, chance: float) -> None:
        one = self.one
        if chance < 0.94:
            one.lose_outcome()
        elif chance < 0.95:
            one.refusal = ErrorCode.NOT_ENOUGH_REPLICAS
        elif chance < 0.97:
            self.marked.clear()
            one.fail_over(lost=self.random.randrange(4))
        elif chance < 0.98:
            self.next_producer_id, one.next_producer_id = one.next_producer_id, self.next_producer_id
        elif chance < 0.985:
            one.pass_time(self.random.randrange(2 * TIMEOUT_MS))
        elif chance < 0.99 and self.takes_over:
            self.start_producer()
        elif chance < 0.992 and self.takes_over:
            killed = self.random.choice(self.producers)
            killed.attempt, killed.steps, killed.send = killed.attempt + 1, None, lambda: None

    def deliver(self) -> None:
        if not self.messages:
            return
        number, chance = self.random.randrange(len(self.messages)), self.random.random()
        if chance < 0.9 or self.is_calm:
            self.messages.pop(number)()
        elif chance < 0.97:
            self.messages[number]()  # it comes again, perhaps much later
        else:
            del self.messages[number]

    def mark(self) -> None:
        """One more partition gets its marker; it may get it several times."""
        if not self.one.markers:
            return
        markers = self.one.markers[0]
        partition = self.random.choice(markers.partitions)
        epoch = self.one.coordinator_epoch

        def repeated() -> None:
            self.partitions[partition].mark(markers, epoch)

        if self.random.random() < 0.1:
            self.messages.append(repeated)
        error = self.partitions[partition].mark(markers, epoch)
        assert error is not ErrorCode.TRANSACTION_COORDINATOR_FENCED
        self.marked.add(partition)
        if self.marked == set(markers.partitions):
            self.marked.clear()
            self.one.deliver_markers()

    def collect(self) -> None:
        """Takes the answers of the coordinator."""
        for ticket, result in tuple(self.one.responses.items()):
            del self.one.responses[ticket]
            self.waiting.pop(ticket)(result)

    def calm_down(self) -> None:
        """No more failures, and no new transactions. Everything that is on its way arrives."""
        self.is_calm, self.one.refusal = True, None
        self.one.next_producer_id = self.one.next_producer_id or self.next_producer_id
        for _ in range(2_000):
            while self.messages or self.one.markers:
                self.deliver()
                self.mark()
                self.one.replicate()
                self.collect()
            if all(producer.steps is None for producer in self.producers):
                break
            self.one.pass_time(100)
            self.collect()
            if not self.messages:
                for producer in self.producers:
                    producer.attempt += 1
                    producer.send()
        else:
            raise AssertionError("a producer never gets to its end")
        self.one.pass_time(2 * TIMEOUT_MS)
        for _ in range(100):
            self.one.replicate()
            self.mark()
            self.one.pass_time(100)


def check(world: World) -> None:
    """What must hold when all is quiet."""
    states = [state for state in world.one.states() if state is not None]
    last = world.one.states()[-1]
    assert last is None or last.state not in (
        TransactionState.ONGOING,
        TransactionState.PREPARE_COMMIT,
        TransactionState.PREPARE_ABORT,
    ), "T6, T28: a transaction is not finished"
    assert all(partition.is_quiet for partition in world.partitions.values()), "T9, T30: a transaction hangs"

    order = [state.current for state in states]
    assert order == sorted(order), "T21: a producer id or an epoch went back"
    serving: dict[ProducerIdAndEpoch, set[int]] = defaultdict(set)
    outcomes: dict[int, set[bool | None]] = defaultdict(set)
    for partition in world.partitions.values():
        for record in partition.records:
            serving[record.producer].add(record.transaction)
            outcomes[record.transaction].add(record.committed)
    assert all(len(transactions) == 1 for transactions in serving.values()), "T21: two transactions with one epoch"
    assert all(len(found) == 1 for found in outcomes.values()), "T1: a transaction is torn"
    for transaction, committed in world.results.items():
        assert outcomes.get(transaction, {committed}) == {committed}, "T4: it was told otherwise"

    for position, state in enumerate(world.one.states()):
        if state is None or state.state is not TransactionState.PREPARE_COMMIT:
            continue
        assert state.former in world.sent_commits, "T2: nobody has asked for this"
        newest = max((producer for at, producer in world.taken_over if at <= position), default=state.former)
        assert state.former >= newest, "T23: a transaction of an earlier producer was committed"


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("T1", "T24")
@pytest.mark.parametrize("seed", range(30))
def test_a_producer_alone_with_its_id_is_never_fenced_and_no_transaction_is_torn(seed: int) -> None:
    world = World(seed, takes_over=False)
    for _ in range(1_500):
        world.step()
    world.calm_down()
    assert world.producers[0].failed_with is None, "T24: it was the only one"
    assert world.transactions > 5
    check(world)


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("T1", "T23")
@pytest.mark.parametrize("seed", range(30))
def test_whoever_takes_over_fences_the_others_and_no_transaction_is_torn(seed: int) -> None:
    world = World(seed, takes_over=True)
    for _ in range(1_500):
        world.step()
    world.calm_down()
    assert all(
        producer.failed_with in (None, ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        for producer in world.producers
    )
    check(world)


@pytest.mark.rules("T30")
@pytest.mark.parametrize("seed", range(15))
def test_an_id_that_expires_while_it_is_used_leaves_no_transaction_open(seed: int) -> None:
    world = World(seed, takes_over=True, expiration_ms=3_000)
    for _ in range(1_500):
        world.step()
    world.calm_down()
    check(world)
