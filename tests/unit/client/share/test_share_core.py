"""How many jobs a share consumer takes, when it returns them, and what it reports as lost."""

import math
from random import Random
from typing import Any

import pytest
from klamm.client import IllegalStateError, KafkaConfigurationError, KafkaTimeoutError, ShareConsumer
from klamm.client.share.session import Delivery, Session
from klamm.client.share.share_core import CLAIMED_MS, LINGER_MS, UNCLAIMED_MS, ShareCore, Taker
from klamm.proto import records_pb2 as pb
from klamm.proto.errors import ErrorCode, InvalidRecordStateError, NetworkError
from klamm.proto.records_pb2 import ACCEPT, REJECT, RELEASE, RENEW, RETURN

LOCK_MS = 30_000


class World:
    """A core, its clock, and a broker that does what the test says."""

    def __init__(self, concurrency: int | None = None, max_prefetch: int = 500, timeout_ms: float = math.inf) -> None:
        self.core = ShareCore(concurrency=concurrency, max_prefetch=max_prefetch, job_timeout_ms=timeout_ms)
        self.now_ms = 0
        self.session = self.core.open(0)
        self.delivered = self.messages = 0
        self.is_last = False  # whether jobs come for their last attempt

    def ask(self, holder: str = "main") -> Taker:
        taker = Taker(holder, lambda: None)
        self.core.take(taker, self.now_ms)
        return taker

    def deliver(self, count: int, session: Session | None = None) -> None:
        jobs = [
            pb.Job(id=self.delivered + 1 + each, lock_duration_ms=LOCK_MS, is_last_attempt=self.is_last, claim=b"claim")
            for each in range(count)
        ]
        self.delivered += count
        self.core.receive(session or self.session, pb.TakeJobsResponse(jobs=jobs), self.now_ms)

    def respond(self, job_id: int, outcome: pb.Outcome.ValueType, error: ErrorCode = ErrorCode.NONE) -> None:
        result = pb.AcknowledgementResult(job_id=job_id, outcome=outcome, error_code=error)
        self.core.receive(self.session, pb.TakeJobsResponse(results=[result]), self.now_ms)

    def sent(self, after_ms: int = 0) -> tuple[int, list[tuple[int, int]]]:
        """How many jobs it asks for, and its acknowledgements. It must have announced any request."""
        self.now_ms += after_ms
        due_ms = self.core.due_at_ms(self.now_ms)
        requests = [request for _, request in self.core.requests(self.now_ms)]
        assert not requests or due_ms <= self.now_ms < self.core.due_at_ms(self.now_ms)
        self.messages += len(requests)
        acknowledgements = [(each.job_id, each.outcome) for request in requests for each in request.acknowledgements]
        return sum(request.take for request in requests), acknowledgements

    def begin(self, holder: str = "main") -> Delivery:
        """Takes a job from a broker that delivers all that it is asked for."""
        taker = self.ask(holder)
        self.deliver(self.sent()[0])
        delivery = taker.taken or self.core.take(taker, self.now_ms)
        assert delivery is not None
        return delivery

    def settle(self, delivery: Delivery, outcome: pb.Outcome.ValueType = ACCEPT, after_ms: int = 0) -> None:
        self.now_ms += after_ms
        self.core.settle(delivery, outcome, "", self.now_ms)

    def work(self, jobs: int, each_ms: int) -> int:
        """Returns the most jobs that it has had in stock."""
        most, before = 0, self.delivered
        for done in range(jobs):
            delivery = self.begin()
            most = max(most, self.delivered - before - done - 1)
            self.settle(delivery, after_ms=each_ms)
        return most


def test_it_asks_for_one_job_for_each_caller_that_waits_and_wakes_them_in_order() -> None:
    world = World()
    assert world.sent() == (0, [])
    first, second = world.ask("a"), world.ask("b")
    assert world.sent() == (2, [])
    assert world.sent(5000) == (0, [])
    world.deliver(1)
    assert (world.core.to_wake(), world.core.to_wake()) == ([first], [])
    world.core.give_up(first)
    assert world.core.to_wake() == [second]


@pytest.mark.parametrize(("each_ms", "max_prefetch", "stock"), [(81, 500, 0), (10, 500, 9), (0, 20, 20), (10, 0, 0)])
def test_it_fetches_ahead_only_what_it_finishes_soon(each_ms: int, max_prefetch: int, stock: int) -> None:
    assert World(max_prefetch=max_prefetch).work(100, each_ms) == stock


def test_it_keeps_no_job_waiting_that_has_its_last_attempt() -> None:
    world = World()
    world.is_last = True
    assert world.work(20, 0) == 0
    world.sent()
    world.deliver(1)
    assert world.sent()[1] == [(21, RETURN)]


def test_a_resumed_session_repeats_what_has_no_result_and_claims_the_jobs_that_it_has_begun() -> None:
    world = World(max_prefetch=0)
    world.begin("a")
    world.settle(world.begin("b"), REJECT)
    world.settle(world.begin("c"), RETURN)
    world.deliver(1)
    world.core.retire(world.now_ms)
    world.sent()
    assert [(job.id, job.claim) for job in world.session.held()] == [(1, b"claim"), (2, b"claim"), (3, b""), (4, b"")]
    world.session.resume(world.now_ms)
    assert world.sent()[1] == [(2, REJECT), (3, RETURN), (4, RETURN)]


def test_short_jobs_share_their_messages() -> None:
    world = World()
    world.work(400, 10)
    assert world.messages <= 400 / 6


def test_a_slow_broker_does_not_count_as_slow_work() -> None:
    world = World()
    world.settle(world.begin(), after_ms=10)
    waiting = world.ask()
    assert world.sent() == (2, [(1, ACCEPT)])
    world.now_ms += 200
    world.deliver(2)
    delivery = world.core.take(waiting, world.now_ms)
    assert delivery is not None
    world.settle(delivery, after_ms=10)
    world.ask()
    assert world.sent() == (2, [(2, ACCEPT)])  # for both jobs that were finished


def test_jobs_in_stock_are_returned_when_the_work_turns_slow() -> None:
    world = World()
    world.work(22, 10)
    slow = world.begin()
    take, acknowledgements = world.sent(UNCLAIMED_MS)
    returned = [job_id for job_id, outcome in acknowledgements if outcome == RETURN]
    assert take == 0 and returned and returned == list(range(slow.job.id + 1, world.delivered + 1))


def test_an_outcome_waits_for_others_only_briefly_and_not_if_somebody_waits_for_it() -> None:
    for hurries in (False, True):
        world = World(max_prefetch=0)
        delivery = world.begin()
        world.deliver(1)
        world.settle(delivery)
        assert world.sent(LINGER_MS - 1) == (0, [])
        if hurries:
            world.core.hurry(world.now_ms)
        assert world.sent(0 if hurries else 1) == (0, [(1, ACCEPT)])
        assert world.session.unconfirmed() == [delivery] and not delivery.is_done
        world.respond(1, ACCEPT)
        assert (world.core.changes.done, delivery.error, world.session.is_idle) == ([delivery], None, True)


@pytest.mark.parametrize(
    ("gap_ms", "outcome", "job", "waits"),
    [
        (20, ACCEPT, pb.Job(delivery_count=1), True),
        (LINGER_MS, ACCEPT, pb.Job(delivery_count=1), False),
        (20, RELEASE, pb.Job(delivery_count=1), False),
        (20, ACCEPT, pb.Job(delivery_count=2), False),
        (20, ACCEPT, pb.Job(delivery_count=1, is_last_attempt=True), False),
    ],
)
def test_only_accepts_in_quick_succession_wait_for_each_other(gap_ms: int, outcome: Any, job: Any, waits: bool) -> None:
    world = World(concurrency=16)
    taker = world.ask()
    assert world.sent(1000) == (16, [])
    for each in (ACCEPT, outcome):
        sent_before = world.sent(gap_ms)[1]
        world.deliver(1)
        delivery = world.core.take(taker, world.now_ms)
        assert delivery is not None
        delivery.job.MergeFrom(job)
        world.settle(delivery, each)
        taker = world.ask()
        at_once = world.sent()[1]
    assert sent_before == [] and at_once == ([] if waits else [(2, outcome)])
    assert world.sent(LINGER_MS)[1] == ([(2, ACCEPT)] if waits else [])


def test_concurrency_bounds_the_jobs_in_work() -> None:
    world = World(concurrency=3)
    deliveries = [world.begin() for _ in range(3)]
    waiting = world.ask()
    assert (world.delivered, waiting.taken, world.sent()) == (3, None, (0, []))
    world.settle(deliveries[1], REJECT, after_ms=500)
    assert world.sent() == (1, [(2, REJECT)])


def test_without_concurrency_a_caller_must_finish_its_job_first() -> None:
    world = World()
    world.begin("a")
    world.begin("b")
    with pytest.raises(IllegalStateError, match="has no outcome yet"):
        world.ask("a")


def test_a_job_for_a_caller_that_has_gone_is_returned() -> None:
    world = World()
    taker = world.ask()
    world.sent()
    world.core.give_up(taker)
    world.deliver(1)
    assert world.sent(UNCLAIMED_MS) == (0, [(1, RETURN)])
    world.respond(1, RETURN, ErrorCode.INVALID_RECORD_STATE)
    assert world.core.changes.lost == []


def test_a_caller_that_never_waits_finds_a_job_and_does_not_keep_it_from_others() -> None:
    world = World()
    world.core.give_up(world.ask(), will_ask_again=True)
    assert world.sent() == (1, [])
    world.deliver(1)
    assert world.sent(CLAIMED_MS - 1) == (0, [])
    assert world.sent(1) == (1, [(1, RETURN)])
    world.deliver(1)
    assert world.ask().taken is not None


def test_a_job_is_lost_when_the_broker_reports_the_end_of_its_lock() -> None:
    world = World()
    delivery = world.begin()
    assert world.sent(10 * LOCK_MS) == (0, []) and delivery.lost is None
    world.respond(1, RENEW, ErrorCode.INVALID_RECORD_STATE)
    assert world.sent(LOCK_MS) == (0, []) and isinstance(delivery.lost, InvalidRecordStateError)
    world.settle(delivery)
    assert world.sent() == (0, [(1, ACCEPT)])
    world.respond(1, ACCEPT, ErrorCode.INVALID_RECORD_STATE)
    assert isinstance(delivery.error, InvalidRecordStateError) and world.core.changes.lost == [delivery]


def test_work_that_takes_too_long_loses_its_job_but_keeps_its_place() -> None:
    world = World(concurrency=1, timeout_ms=5000)
    delivery = world.begin()
    world.ask()
    assert world.sent(5000) == (0, [(1, RELEASE)])
    world.respond(1, RELEASE)
    world.settle(delivery)
    assert world.sent() == (1, [])
    assert isinstance(delivery.error, KafkaTimeoutError) and world.core.changes.lost == [delivery]


def test_the_end_of_a_stream_is_reported_for_each_job_that_was_begun() -> None:
    world, error = World(), NetworkError("gone")
    accepted, in_work = world.begin("a"), world.begin("b")
    world.deliver(1)
    world.settle(accepted)
    world.core.end(world.session, error)
    assert set(world.core.changes.lost) == {accepted, in_work} and accepted.error is error
    world.session = world.core.open(world.now_ms)
    world.settle(in_work, after_ms=100)
    assert in_work.error is error and world.ask().taken is None
    assert world.sent() == (1, [])


def test_a_replaced_stream_lasts_until_its_work_is_done() -> None:
    world = World(max_prefetch=0)
    delivery, old = world.begin(), world.session
    world.deliver(1)
    world.core.open(world.now_ms)
    world.deliver(1, old)
    assert world.sent() == (0, [(2, RETURN), (3, RETURN)])
    world.settle(delivery)
    assert [session for session, _ in world.core.requests(world.now_ms)] == [old]
    for job_id, outcome in ((2, RETURN), (3, RETURN), (1, ACCEPT)):
        assert not old.is_idle
        world.respond(job_id, outcome)
    assert old.is_idle and world.core.changes.lost == []


def test_a_stream_is_not_closed_while_a_job_may_be_on_its_way() -> None:
    world = World()
    world.ask()
    world.sent()
    world.core.retire(0)
    assert [request.stop for _, request in world.core.requests(0)] == [True] and not world.session.is_idle
    world.core.receive(world.session, pb.TakeJobsResponse(stopped=True), 0)
    assert world.session.is_idle


def test_any_text_can_be_a_reason() -> None:
    world = World()
    world.core.settle(world.begin(), REJECT, "\udc80" + "x" * 5000, 0)
    [(_, request)] = world.core.requests(0)
    assert request.acknowledgements[0].reason == "?" + "x" * 999


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"group_id": None}, "needs the name of its share group"),
        ({"concurrency": 0}, "concurrency: 0 is not valid"),
        ({"suppress": KeyboardInterrupt}, "a subclass of Exception"),
        ({"auto_offset_reset": "earliest"}, "share.auto.offset.reset"),
    ],
)
def test_a_wrong_argument_is_named(arguments: Any, message: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=message):
        ShareConsumer(**{"group_id": "g"} | arguments)


@pytest.mark.parametrize("timeout_ms", [math.inf, 60])
@pytest.mark.parametrize("concurrency", [None, 3, 40])
def test_planning_is_skipped_only_if_nothing_is_due_before_the_next_step(
    concurrency: int | None, timeout_ms: float
) -> None:
    random = Random(0)
    world = World(concurrency, max_prefetch=30, timeout_ms=timeout_ms)
    core = world.core
    takers = [Taker(holder, lambda: None) for holder in range(5)]
    skipped = 0
    for _ in range(1500):
        world.now_ms += random.choice([0] * 30 + [1] * 10 + [50])
        index = random.randrange(len(takers))
        if (delivery := takers[index].taken) is None:
            core.take(takers[index], world.now_ms)
        else:
            world.settle(delivery, random.choice([ACCEPT] * 9 + [RETURN]))
            takers[index] = Taker(index, lambda: None)
        for step_at_ms in (world.now_ms + 1, world.now_ms + 40, world.now_ms + 200):
            if core.is_covered_by(step_at_ms):
                skipped += 1
                assert core.due_at_ms(world.now_ms) >= step_at_ms
        if random.random() < 0.2:
            world.deliver(world.sent()[0])
    assert skipped > 300
