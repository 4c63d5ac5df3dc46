"""How heartbeats, broken streams and silence fence and unfence brokers, through the log and in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
from harness.fake_controllers import until
from harness.fake_raft import OUTCOME_UNKNOWN
from harness.one_controller import OneController, register_command
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.controller.session_driver import SessionStream
from klamm.proto.controller_pb2 import BrokerDisk, BrokerHeartbeat, BrokerHeartbeatResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemReport


class Wire:
    """The broker's end of a session."""

    def __init__(self, node: OneController) -> None:
        self.node = node
        self.sent: asyncio.Queue[BrokerHeartbeat] = asyncio.Queue()
        self.responses: list[BrokerHeartbeatResponse] = []
        self.ended = False
        self.stream: SessionStream = node.sessions.open()
        self._tasks = [
            asyncio.create_task(node.sessions.read(self.stream, self._heartbeats())),
            asyncio.create_task(self._collect()),
        ]

    async def _heartbeats(self) -> AsyncIterator[BrokerHeartbeat]:
        while True:
            yield await self.sent.get()

    async def _collect(self) -> None:
        while (response := await self.stream.next_response()) is not None:
            self.responses.append(response)
        self.ended = True

    async def beat(self, epoch: int, end_offset: int = 0, *, want_shutdown: bool = False) -> None:
        count = len(self.responses)
        heartbeat = BrokerHeartbeat(
            broker_id=1, broker_epoch=epoch, metadata_end_offset=end_offset, want_shutdown=want_shutdown
        )
        self.sent.put_nowait(heartbeat)
        await until(lambda: len(self.responses) > count or self.ended)

    async def disconnect(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        self.node.sessions.closed(self.stream)


def run(test: Callable[[OneController, int], Awaitable[None]], **settings: int) -> None:
    """Runs a test with an active controller and broker 1 registered; the test gets the broker's epoch."""

    async def main(loop: VirtualLoop) -> None:
        node = OneController(clock=VirtualClock(loop), **settings)  # type: ignore[arg-type]
        try:
            node.raft.lead()
            await until(lambda: node.controller.is_active)
            await test(node, (await node.submit(register_command())).register_broker.broker_epoch)
        finally:
            await node.stop()

    run_virtual(main)


def now_ms() -> float:
    return asyncio.get_running_loop().time() * 1000


def fenced(node: OneController) -> bool:
    return node.machine.image.brokers[BrokerId(1)].fenced


@pytest.mark.rules("20")
def test_a_broker_is_unfenced_when_it_has_replayed_its_registration_and_is_informed_at_once() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch)
        assert wire.responses[-1].is_fenced
        assert not wire.responses[-1].is_caught_up
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        await until(lambda: not wire.responses[-1].is_fenced)  # pushed without a heartbeat
        await wire.disconnect()

    run(test)


def test_a_broken_stream_fences_after_the_grace() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        began_ms = now_ms()
        await wire.disconnect()
        await until(lambda: fenced(node))
        assert 100 <= round(now_ms() - began_ms) < 110

    run(test, crash_grace_ms=100)


@pytest.mark.parametrize(
    ("probes", "after_ms"), [([True], 0), ([False, True], 10), ([False, False, True], 50), ([None, True], 100)]
)
def test_a_closed_port_ends_the_grace(probes: list[bool | None], after_ms: int) -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        began_ms, node.probes = now_ms(), list(probes)
        await wire.disconnect()
        await until(lambda: fenced(node))
        assert after_ms <= round(now_ms() - began_ms) < after_ms + 10

    run(test, crash_grace_ms=100)


@pytest.mark.rules("52")
@pytest.mark.parametrize(("open_ms", "fenced_after_ms"), [(20, 100), (300, 300), (None, 1_000)])
def test_the_grace_lasts_while_a_connection_to_the_port_stays_open_but_not_beyond_the_session(
    open_ms: int | None, fenced_after_ms: int
) -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        began_ms = now_ms()
        await until(lambda: not fenced(node))
        node.port_connection = asyncio.Event()
        if open_ms is not None:
            asyncio.get_running_loop().call_later(open_ms / 1000, node.port_connection.set)
        await wire.disconnect()
        await until(lambda: fenced(node))
        assert fenced_after_ms - 10 <= now_ms() - began_ms < fenced_after_ms + 110
        await asyncio.sleep(0.2)
        assert fenced(node)

    run(test, session_timeout_ms=1_000, crash_grace_ms=100)


def test_the_port_of_a_broker_that_is_back_is_left_alone() -> None:
    async def test(node: OneController, epoch: int) -> None:
        old = Wire(node)
        await old.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        node.probes = [False, True]
        await old.disconnect()
        await until(lambda: node.probes == [True])
        new = Wire(node)
        await new.beat(epoch, epoch + 2)
        await asyncio.sleep(0.2)
        assert (fenced(node), node.probes) == (False, [True])
        await new.disconnect()

    run(test, crash_grace_ms=150)


def test_a_stream_that_replaces_another_keeps_the_session() -> None:
    async def test(node: OneController, epoch: int) -> None:
        old = Wire(node)
        await old.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        new = Wire(node)
        await new.beat(epoch, epoch + 2)
        await old.disconnect()
        await asyncio.sleep(0.15)
        assert not fenced(node)
        await new.disconnect()

    run(test, crash_grace_ms=50)


def test_a_stream_that_comes_back_within_the_grace_is_forgiven() -> None:
    async def test(node: OneController, epoch: int) -> None:
        old = Wire(node)
        await old.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        await old.disconnect()
        new = Wire(node)
        await new.beat(epoch, epoch + 2)
        await asyncio.sleep(0.2)
        assert not fenced(node)
        await new.disconnect()

    run(test, crash_grace_ms=150)


def test_silence_fences_after_the_session_time_out() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        began_ms = now_ms()
        await until(lambda: fenced(node))
        assert 195 <= now_ms() - began_ms < 250
        await until(lambda: wire.responses[-1].is_fenced)
        await wire.disconnect()

    run(test, session_timeout_ms=200)


@pytest.mark.rules("11")
def test_a_stale_epoch_and_an_unknown_broker_get_an_error_and_the_stream_ends() -> None:
    async def test(node: OneController, epoch: int) -> None:
        stale = Wire(node)
        await stale.beat(epoch - 1)
        await until(lambda: stale.ended)
        assert stale.responses[-1].error_code == ErrorCode.STALE_BROKER_EPOCH
        await stale.disconnect()
        unknown = Wire(node)
        unknown.sent.put_nowait(BrokerHeartbeat(broker_id=9, broker_epoch=1))
        await until(lambda: unknown.ended)
        assert unknown.responses[-1].error_code == ErrorCode.BROKER_ID_NOT_REGISTERED
        await unknown.disconnect()

    run(test)


def test_streams_end_when_the_controller_resigns_and_a_new_one_gives_a_full_session() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        node.raft.follow(1)
        await until(lambda: wire.ended)
        await wire.disconnect()
        refused = Wire(node)
        await refused.beat(epoch, epoch + 1)
        await until(lambda: refused.ended)
        assert refused.responses[-1].error_code == ErrorCode.NOT_CONTROLLER
        await refused.disconnect()
        node.raft.lead()
        await until(lambda: node.controller.is_active)
        began_ms = now_ms()
        await until(lambda: fenced(node))
        assert 395 <= now_ms() - began_ms < 500  # the driver checks ten times per session; the test polls every 2 ms

    run(test, session_timeout_ms=400, crash_grace_ms=50)


def test_a_proposal_of_unknown_outcome_is_made_again() -> None:
    async def test(node: OneController, epoch: int) -> None:
        node.raft.fail_next = [OUTCOME_UNKNOWN, OUTCOME_UNKNOWN]
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        await wire.disconnect()

    run(test)


@pytest.mark.rules("26")
def test_a_broker_that_wants_to_leave_is_informed_when_it_may_without_asking_again() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        await until(lambda: not fenced(node))
        await wire.beat(epoch, epoch + 10, want_shutdown=True)
        await until(lambda: wire.responses[-1].should_shut_down)
        assert node.machine.image.brokers[BrokerId(1)].in_controlled_shutdown
        await wire.disconnect()
        await until(lambda: fenced(node))

    run(test)


async def test_answers_are_not_queued() -> None:
    stream = SessionStream()
    for offset in range(1_000):
        stream.respond(BrokerHeartbeatResponse(active_controller_id=offset))
    stream.end()
    response = await stream.next_response()
    assert response is not None
    assert response.active_controller_id == 999
    assert await stream.next_response() is None


def test_all_brokers_learn_whose_disk_is_full_and_whoever_asks_how_full_each_is() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire = Wire(node)
        await wire.beat(epoch, epoch + 1)
        assert node.sessions.disks() == []
        for crowded in (True, False):
            disk = BrokerDisk(broker_id=1, total_bytes=100, free_bytes=1, crowded=crowded)
            wire.sent.put_nowait(BrokerHeartbeat(broker_id=1, broker_epoch=epoch, disk=disk))
            await until(lambda: list(wire.responses[-1].full_brokers) == [1] * crowded)  # noqa: B023
            assert node.sessions.disks() == [disk]
            assert node.sessions.full_brokers == {1} if crowded else not node.sessions.full_brokers
        await wire.disconnect()
        assert node.sessions.disks() == []

    run(test)


def test_the_problems_of_a_broker_last_until_it_sends_others_or_its_stream_ends() -> None:
    async def test(node: OneController, epoch: int) -> None:
        wire, report = Wire(node), ProblemReport(faults_left_out=1)
        wire.sent.put_nowait(BrokerHeartbeat(broker_id=1, broker_epoch=epoch, problems=report))
        await until(lambda: bool(wire.responses))
        await wire.beat(epoch)
        assert node.sessions.problems() == {1: report}
        wire.sent.put_nowait(BrokerHeartbeat(broker_id=1, broker_epoch=epoch, problems=ProblemReport()))
        await until(lambda: node.sessions.problems() == {1: ProblemReport()})
        await wire.disconnect()
        assert node.sessions.problems() == {}

    run(test)
