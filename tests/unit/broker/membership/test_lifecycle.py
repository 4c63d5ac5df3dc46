"""A broker's lifecycle: registration, immediate unfencing, a lost epoch, and controlled shutdown."""

import asyncio
import gc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from harness.fake_clock import FakeClock
from harness.fake_controllers import CLUSTER_ID, FakeQuorum, until
from harness.loop_problems import noted_in
from klamm.base.clock import Clock
from klamm.broker.membership.controller_client import ControllerClient
from klamm.broker.membership.lifecycle import BrokerLifecycle, BrokerState
from klamm.broker.membership.metadata_follower import MetadataFollower
from klamm.broker.membership.registration import Registration
from klamm.cluster.image import Endpoint, MetadataImage
from klamm.node.process.system_clock import SystemClock
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.controller_pb2 import BrokerHeartbeat, BrokerHeartbeatResponse
from klamm.proto.errors import (
    DuplicateBrokerRegistrationError,
    ErrorCode,
    InconsistentClusterIdError,
)
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.metadata_pb2 import BrokerRegistrationChangeRecord, MetadataRecord, UnregisterBrokerRecord

REGISTRATION = Registration(
    broker_id=BrokerId(1),
    incarnation_id=b"i" * 16,
    cluster_id=None,
    endpoints={"GRPC": Endpoint("127.0.0.1", 9192)},
    rack="a",
    log_dir_id=b"d" * 16,
)


class Node:
    """A lifecycle and its metadata follower, connected as in a broker."""

    def __init__(
        self,
        quorum: FakeQuorum,
        interval_ms: int,
        duplicate_timeout_ms: int,
        clock: Clock,
        controllers_gone_ms: int,
    ) -> None:
        self.fatal: list[Exception] = []
        self.client = ControllerClient(quorum.addresses, SystemClock())
        self.follower = MetadataFollower(
            self.client.tracker, self.on_image, broker_id=BrokerId(1), on_fatal=self.fatal.append
        )
        self.lifecycle = BrokerLifecycle(
            self.client,
            clock,
            heartbeat_interval_ms=interval_ms,
            on_fatal=self.fatal.append,
            duplicate_timeout_ms=duplicate_timeout_ms,
            controllers_gone_ms=controllers_gone_ms,
        )
        self.follower.add_listener(self.lifecycle.metadata_applied)

    async def on_image(self, old: MetadataImage, new: MetadataImage) -> None:
        pass


class ReadClock(FakeClock):
    """Counts how often it is read."""

    reads = 0

    def monotonic_ms(self) -> int:
        self.reads += 1
        return super().monotonic_ms()


@asynccontextmanager
async def a_node(
    quorum: FakeQuorum,
    *,
    interval_ms: int = 600_000,
    duplicate_timeout_ms: int = 300,
    clock: Clock | None = None,
    controllers_gone_ms: int = 60_000,
) -> AsyncIterator[Node]:
    clock = clock or SystemClock()
    node = Node(quorum, interval_ms, duplicate_timeout_ms, clock, controllers_gone_ms)
    await node.follower.start()
    yield node
    await node.lifecycle.stop()
    await node.follower.stop()
    await node.client.close()


@pytest.mark.rules("20")
async def test_it_runs_once_its_image_shows_it_unfenced_and_not_a_heartbeat_later() -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        assert await node.lifecycle.start(REGISTRATION, None) == CLUSTER_ID
        assert quorum.commands[0].register_broker.previous_broker_epoch == -1
        assert quorum.commands[0].register_broker.endpoints[0].port == 9192
        await until(lambda: node.lifecycle.state is BrokerState.RECOVERY)
        assert not await node.lifecycle.wait_until_running(30)  # the broker has not reported that it can serve
        node.lifecycle.ready_to_unfence()
        assert await node.lifecycle.wait_until_running(20_000)  # long before a heartbeat is due
        own = node.follower.image.brokers[BrokerId(1)]
        assert not own.fenced
        assert own.broker_epoch == node.lifecycle.broker_epoch


async def test_the_epoch_of_a_clean_stop_is_passed_on() -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command = quorum.register
        await node.lifecycle.start(REGISTRATION, BrokerEpoch(7))
        assert quorum.commands[0].register_broker.previous_broker_epoch == 7


@pytest.mark.rules("19")
async def test_the_epoch_of_a_killed_process_is_passed_on_and_the_new_one_is_noted_before_anything_else() -> None:
    noted: list[int] = []
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command = quorum.register

        async def note(epoch: BrokerEpoch) -> None:
            with pytest.raises(RuntimeError):
                node.lifecycle.broker_epoch  # noqa: B018 - the property must raise
            noted.append(epoch)

        await node.lifecycle.start(REGISTRATION, None, killed_broker_epoch=BrokerEpoch(7), on_registered=note)
        command = quorum.commands[0].register_broker
        assert command.HasField("killed_broker_epoch") and command.killed_broker_epoch == 7
        assert noted == [node.lifecycle.broker_epoch]


async def test_it_waits_for_the_session_of_its_former_self_to_end() -> None:
    async with FakeQuorum() as quorum, a_node(quorum, duplicate_timeout_ms=5_000) as node:
        quorum.on_command = lambda command: (
            ErrorCode.DUPLICATE_BROKER_REGISTRATION if len(quorum.commands) < 3 else quorum.register(command)
        )
        await node.lifecycle.start(REGISTRATION, None)
        assert len({command.request_id for command in quorum.commands}) == 3  # each attempt is a new command


@pytest.mark.job("slow")
@pytest.mark.parametrize(
    ("code", "error", "message"),
    [
        (
            ErrorCode.DUPLICATE_BROKER_REGISTRATION,
            DuplicateBrokerRegistrationError,
            "another running process is registered with broker id 1",
        ),
        (ErrorCode.INCONSISTENT_CLUSTER_ID, InconsistentClusterIdError, "another cluster"),
    ],
)
async def test_a_registration_that_is_refused_for_good_raises(
    code: ErrorCode, error: type[Exception], message: str
) -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command = lambda _: code
        with pytest.raises(error, match=message):
            await node.lifecycle.start(REGISTRATION, None)


@pytest.mark.rules("11")
@pytest.mark.parametrize("code", [ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED])
async def test_a_refused_epoch_is_replaced_by_registering_the_same_incarnation_again(code: ErrorCode) -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        await node.lifecycle.start(REGISTRATION, None)
        node.lifecycle.ready_to_unfence()
        assert await node.lifecycle.wait_until_running(5_000)
        first = node.lifecycle.broker_epoch

        def refuse_the_first(heartbeat: BrokerHeartbeat) -> BrokerHeartbeatResponse | None:
            if heartbeat.broker_epoch == first:
                return BrokerHeartbeatResponse(error_code=code)
            return quorum.unfence_caught_up(heartbeat)

        quorum.on_heartbeat = refuse_the_first
        quorum.commit(MetadataRecord(unregister_broker=UnregisterBrokerRecord(broker_id=1, broker_epoch=first)))
        node.lifecycle.ready_to_unfence()  # this sends a heartbeat at once
        await until(lambda: node.lifecycle.broker_epoch > first)
        assert await node.lifecycle.wait_until_running(5_000)
        second = quorum.commands[1].register_broker
        assert second.incarnation_id == REGISTRATION.incarnation_id
        assert second.previous_broker_epoch == first
        assert all(heartbeat.broker_epoch == node.lifecycle.broker_epoch for heartbeat in quorum.heartbeats[-1:])
        assert not node.fatal


@pytest.mark.job("slow")
async def test_a_taken_id_while_running_is_fatal() -> None:
    async with FakeQuorum() as quorum, a_node(quorum, duplicate_timeout_ms=100) as node:
        quorum.on_command = quorum.register
        await node.lifecycle.start(REGISTRATION, None)
        quorum.on_command = lambda _: ErrorCode.DUPLICATE_BROKER_REGISTRATION
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse(error_code=ErrorCode.STALE_BROKER_EPOCH)
        node.lifecycle.ready_to_unfence()
        await until(lambda: node.fatal)
        assert isinstance(node.fatal[0], DuplicateBrokerRegistrationError)


async def test_heartbeats_move_to_the_next_active_controller_under_the_same_epoch() -> None:
    async with FakeQuorum(3) as quorum, a_node(quorum) as node:
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        await node.lifecycle.start(REGISTRATION, None)
        node.lifecycle.ready_to_unfence()
        assert await node.lifecycle.wait_until_running(5_000)
        epoch, sent = node.lifecycle.broker_epoch, len(quorum.heartbeats)
        await quorum.nodes[0].kill()
        quorum.elect(2)
        await until(lambda: len(quorum.heartbeats) > sent)
        assert quorum.heartbeats[-1].broker_epoch == epoch
        assert node.lifecycle.state is BrokerState.RUNNING


@pytest.mark.job("slow")
async def test_a_controller_that_answers_nothing_is_left() -> None:
    async with FakeQuorum(2) as quorum, a_node(quorum, interval_ms=20) as node:
        quorum.on_command = quorum.register
        await node.lifecycle.start(REGISTRATION, None)
        await until(lambda: quorum.heartbeats)
        quorum.nodes[0].hung = True
        quorum.elect(1)
        sent = len(quorum.heartbeats)
        await until(lambda: len(quorum.heartbeats) > sent)
        assert (await node.client.tracker.active()).controller_id == 1
        quorum.nodes[0].hung = False
        quorum.elect(1)


@pytest.mark.rules("26")
async def test_controlled_shutdown_lasts_until_the_controller_says_so() -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        await node.lifecycle.start(REGISTRATION, None)
        node.lifecycle.ready_to_unfence()
        assert await node.lifecycle.wait_until_running(5_000)
        epoch = node.lifecycle.broker_epoch
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse()
        leaving = asyncio.ensure_future(node.lifecycle.controlled_shutdown(10_000))
        await until(lambda: quorum.heartbeats[-1].want_shutdown)
        assert node.lifecycle.state is BrokerState.PENDING_CONTROLLED_SHUTDOWN
        assert not leaving.done()
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse(should_shut_down=True)
        # The change is in the metadata: the broker confirms at once that it has seen it.
        change = BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=epoch, in_controlled_shutdown=True)
        quorum.commit(MetadataRecord(broker_registration_change=change))
        assert await asyncio.wait_for(leaving, 20)
        assert node.lifecycle.state is BrokerState.SHUTTING_DOWN


async def test_controlled_shutdown_gives_up_in_time() -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command = quorum.register
        await node.lifecycle.start(REGISTRATION, None)
        assert not await node.lifecycle.controlled_shutdown(50)
        assert node.lifecycle.state is BrokerState.SHUTTING_DOWN


@pytest.mark.job("slow")
async def test_controlled_shutdown_gives_up_when_no_controller_is_left() -> None:
    async with FakeQuorum() as quorum, a_node(quorum, interval_ms=10, controllers_gone_ms=500) as node:
        quorum.on_command = quorum.register
        await node.lifecycle.start(REGISTRATION, None)
        leaving = asyncio.ensure_future(node.lifecycle.controlled_shutdown(600_000))
        await until(lambda: quorum.heartbeats and quorum.heartbeats[-1].want_shutdown)
        sent = len(quorum.heartbeats)
        await until(lambda: len(quorum.heartbeats) > sent + 60)  # while they answer, the shutdown may take longer
        assert not leaving.done()
        quorum.elect(None)
        assert not await asyncio.wait_for(leaving, 20)
        assert node.lifecycle.state is BrokerState.SHUTTING_DOWN


async def test_a_broker_that_stood_still_does_not_take_that_for_silence_of_the_controllers() -> None:
    loop = asyncio.get_running_loop()
    real_time, stood_still_s = loop.time, 0
    loop.time = lambda: real_time() + stood_still_s  # type: ignore[method-assign]
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.on_command = quorum.register
        quorum.on_heartbeat = lambda sent: BrokerHeartbeatResponse(full_brokers=[2] * sent.want_shutdown)
        await node.lifecycle.start(REGISTRATION, None)
        await until(lambda: node.lifecycle.state is BrokerState.RECOVERY)
        leaving = asyncio.ensure_future(node.lifecycle.controlled_shutdown(600_000))
        await until(lambda: node.lifecycle.full_brokers)  # the response has come, and no heartbeat is due
        stood_still_s = 61
        assert not (await asyncio.wait({leaving}, timeout=0.05))[0]
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse(should_shut_down=True)
        node.lifecycle.ready_to_unfence()  # sends a heartbeat
        assert await leaving


async def test_controllers_that_are_away_for_a_while_are_waited_for() -> None:
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        quorum.elect(None)
        responses: list[Command] = []

        def register(command: Command) -> CommandResponse:
            responses.append(command)
            return quorum.register(command)

        quorum.on_command = register
        starting = asyncio.ensure_future(node.lifecycle.start(REGISTRATION, None))
        await asyncio.sleep(0.05)
        assert not starting.done()
        quorum.elect(0)
        await asyncio.wait_for(starting, 20)
        assert len(responses) == 1


@pytest.mark.job("slow")
async def test_a_broker_knows_whether_a_controller_has_just_said_that_it_is_not_fenced() -> None:
    async with FakeQuorum() as quorum, a_node(quorum, interval_ms=20) as node:
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        await node.lifecycle.start(REGISTRATION, None)
        await until(lambda: node.lifecycle.state is BrokerState.RECOVERY)
        assert not node.lifecycle.heartbeats.is_in_touch, "it is fenced"
        node.lifecycle.ready_to_unfence()
        await until(lambda: node.lifecycle.heartbeats.is_in_touch)
        quorum.on_heartbeat = lambda _: None
        await until(lambda: not node.lifecycle.heartbeats.is_in_touch)  # nobody answers
        await until(lambda: node.lifecycle.heartbeats.silent_s > 0)
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse()
        await until(lambda: node.lifecycle.heartbeats.is_in_touch)
        assert node.lifecycle.heartbeats.silent_s == 0
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse(is_fenced=True)
        await until(lambda: not node.lifecycle.heartbeats.is_in_touch)


async def test_a_broker_whose_session_broke_is_out_of_touch_at_once() -> None:
    async with FakeQuorum() as quorum, a_node(quorum, clock=FakeClock()) as node:  # no time passes
        quorum.on_command, quorum.on_heartbeat = quorum.register, quorum.unfence_caught_up
        await node.lifecycle.start(REGISTRATION, None)
        node.lifecycle.ready_to_unfence()
        assert await node.lifecycle.wait_until_running(20_000)
        quorum.on_heartbeat = lambda _: BrokerHeartbeatResponse()
        node.lifecycle.heartbeats.send_now()
        await until(lambda: node.lifecycle.heartbeats.is_in_touch)
        await quorum.nodes[0].kill()
        await until(lambda: not node.lifecycle.heartbeats.is_in_touch)


@pytest.mark.job("slow")
async def test_the_wait_for_an_active_controller_is_not_one_for_another_process_of_this_id() -> None:
    """A broker that was killed and restarted finds its old registration, until its session ends."""

    clock = ReadClock()
    async with (
        FakeQuorum() as quorum,
        a_node(quorum, duplicate_timeout_ms=600, clock=clock) as node,
    ):
        quorum.on_command = lambda command: (
            ErrorCode.DUPLICATE_BROKER_REGISTRATION if len(quorum.commands) < 3 else quorum.register(command)
        )
        quorum.elect(None)
        starting = asyncio.ensure_future(node.lifecycle.start(REGISTRATION, None))
        await until(lambda: clock.reads > 1)  # when the request began, and before it was sent
        clock.advance(20_000)
        quorum.elect(0)
        assert await asyncio.wait_for(starting, 20) == CLUSTER_ID
        assert len(quorum.commands) == 3


@pytest.mark.job("slow")
async def test_the_wait_for_the_former_session_begins_again_with_a_new_controller() -> None:
    clock = FakeClock()
    async with FakeQuorum(2) as quorum, a_node(quorum, duplicate_timeout_ms=600, clock=clock) as node:

        def decide(command: Command) -> CommandResponse | ErrorCode:
            if len(quorum.commands) == 2:
                clock.advance(20_000)
                quorum.elect(1)
                return ErrorCode.NOT_CONTROLLER
            if len(quorum.commands) < 5:
                return ErrorCode.DUPLICATE_BROKER_REGISTRATION
            return quorum.register(command)

        quorum.on_command = decide
        assert await node.lifecycle.start(REGISTRATION, None) == CLUSTER_ID


@pytest.mark.job("slow")
async def test_a_stream_that_breaks_while_its_reader_is_called_off_leaves_no_error_behind() -> None:
    class BrokenCall:
        async def read(self) -> BrokerHeartbeatResponse:
            raise ConnectionError("the stream broke")

    unseen: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(noted_in(unseen))
    async with FakeQuorum() as quorum, a_node(quorum) as node:
        active = await node.client.tracker.active()
        reading = asyncio.ensure_future(node.lifecycle.heartbeats._next_response(active, BrokenCall()))  # type: ignore[arg-type]
        await asyncio.sleep(0)  # it waits for an answer
        await asyncio.sleep(0)  # the stream has broken, but the lifecycle does not know yet
        reading.cancel()
        await asyncio.wait({reading})
        assert reading.cancelled()
        del reading
        gc.collect()
    assert unseen == []
