"""The broker's client of the controllers: it finds the active one, retries under one request id, and moves on if one
fails.
"""

import asyncio
import gc

import pytest
from harness.fake_controllers import CLUSTER_ID, FakeQuorum, until
from klamm.broker.detection import controller_tracker
from klamm.broker.membership import controller_client
from klamm.broker.membership.controller_client import ControllerClient
from klamm.node.process.system_clock import SystemClock
from klamm.proto.command_pb2 import Command, CommandResponse, UnregisterBrokerCommand
from klamm.proto.errors import ErrorCode, NodeNotReadyError


def a_command() -> Command:
    return Command(unregister_broker=UnregisterBrokerCommand(broker_id=1))


async def test_a_command_reaches_the_active_controller_from_any_bootstrap_address() -> None:
    async with FakeQuorum(3) as quorum:
        quorum.elect(2)
        client = ControllerClient(quorum.addresses[:1], SystemClock())
        quorum.on_command = lambda _: CommandResponse(metadata_end_offset=7)
        response = await client.submit(a_command(), timeout_ms=5_000)
        assert (response.error_code, response.metadata_end_offset) == (0, 7)
        assert len(quorum.commands[0].request_id) == 16
        assert (await client.tracker.active()).controller_id == 2
        await client.close()


@pytest.mark.rules("16")
@pytest.mark.job("slow")
@pytest.mark.parametrize("code", [ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT])
async def test_a_command_of_unknown_outcome_is_sent_again_under_its_request_id(code: ErrorCode) -> None:
    async with FakeQuorum() as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        quorum.on_command = lambda _: code if len(quorum.commands) < 4 else CommandResponse()
        response = await client.submit(a_command(), timeout_ms=10_000)
        assert response.error_code == 0
        assert len(quorum.commands) == 4
        assert len({command.request_id for command in quorum.commands}) == 1
        await client.close()


async def test_any_controller_that_answers_tells_the_cluster_id() -> None:
    async with FakeQuorum(2) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        quorum.elect(None)
        quorum.nodes[0].hung = True
        assert await client.cluster_id() == CLUSTER_ID
        quorum.nodes[1].hung = True
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.cluster_id(), 0.05)
        for node in quorum.nodes:
            node.hung = False
        quorum.elect(0)
        await client.close()


@pytest.mark.job("slow")
async def test_a_controller_of_another_cluster_takes_no_broker_away() -> None:
    async with FakeQuorum() as quorum, FakeQuorum(2, cluster_id="x" * 22) as other:
        other.elect(1)  # its epoch is newer
        client = ControllerClient([*other.addresses, *quorum.addresses], SystemClock())
        assert await client.cluster_id(expected=CLUSTER_ID) == CLUSTER_ID
        client.known.cluster_id_expected = CLUSTER_ID
        assert (await client.tracker.active()).link.address == f"127.0.0.1:{quorum.nodes[0].port}"
        client.tracker.report_failure(await client.tracker.active(), "it is gone")
        quorum.elect(None)
        with pytest.raises(NodeNotReadyError):
            await client.tracker.active(timeout_ms=300)
        await client.close()


async def test_an_answer_that_is_an_error_is_not_retried() -> None:
    async with FakeQuorum() as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        quorum.on_command = lambda _: ErrorCode.INVALID_REQUEST
        response = await client.submit(a_command(), timeout_ms=5_000)
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert len(quorum.commands) == 1
        await client.close()


async def test_a_client_over_its_quota_gets_the_error_at_once() -> None:
    """It waits itself (KIP-599). The same error without a time is for the broker: the controllers are busy."""

    async with FakeQuorum() as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        busy = CommandResponse(error_code=ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        over_quota = CommandResponse(error_code=ErrorCode.THROTTLING_QUOTA_EXCEEDED, throttle_time_ms=60_000)
        quorum.on_command = lambda _: busy if len(quorum.commands) < 2 else over_quota
        response = await client.submit(a_command(), timeout_ms=5_000)
        assert (response.error_code, response.throttle_time_ms) == (busy.error_code, 60_000)
        assert len(quorum.commands) == 2
        await client.close()


async def test_one_call_that_failed_does_not_break_off_what_hangs_on_the_controller() -> None:
    async with FakeQuorum() as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        before = await client.tracker.active()
        session = asyncio.create_task(client.tracker.while_active(before, asyncio.Event().wait()))

        def failing_once(_: Command) -> CommandResponse:
            if len(quorum.commands) == 1:
                raise ValueError("this one call fails with status UNKNOWN")
            return CommandResponse()

        quorum.on_command = failing_once
        assert (await client.submit(a_command(), timeout_ms=10_000)).error_code == 0
        assert len({command.request_id for command in quorum.commands}) == 1
        assert await client.tracker.active() is before
        assert not session.done()
        session.cancel()
        await client.close()


async def test_a_killed_controller_is_left_for_the_next_one_before_any_time_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(controller_client, "ATTEMPT_TIMEOUT_MS", 600_000)
    monkeypatch.setattr(controller_tracker, "PROBE_TIMEOUT_MS", 600_000)

    async with FakeQuorum(3) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        await client.submit(a_command(), timeout_ms=5_000)
        await quorum.nodes[0].kill()
        quorum.elect(1)
        async with asyncio.timeout(20):
            assert (await client.submit(a_command(), timeout_ms=600_000)).error_code == 0
        assert (await client.tracker.active()).controller_id == 1
        await client.close()


async def test_a_command_under_way_at_a_hung_controller_moves_to_the_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(controller_client, "ATTEMPT_TIMEOUT_MS", 600_000)
    monkeypatch.setattr(controller_tracker, "PROBE_TIMEOUT_MS", 600_000)

    async with FakeQuorum(3) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        active = await client.tracker.active()
        quorum.nodes[0].hung = True
        submitted = asyncio.ensure_future(client.submit(a_command(), timeout_ms=600_000))
        await until(lambda: quorum.nodes[0].hanging)
        quorum.elect(2)
        client.tracker.report_failure(active, "another part noticed")
        async with asyncio.timeout(20):
            assert (await submitted).error_code == 0
        quorum.nodes[0].hung = False
        quorum.elect(2)
        await client.close()


@pytest.mark.job("slow")
async def test_no_controller_within_the_time_out_is_said_with_the_addresses() -> None:
    async with FakeQuorum() as quorum:
        quorum.elect(None)
        client = ControllerClient(quorum.addresses, SystemClock())
        response = await client.submit(a_command(), timeout_ms=150)
        assert response.error_code == ErrorCode.REQUEST_TIMED_OUT
        assert str(quorum.nodes[0].port) in response.error_message
        with pytest.raises(NodeNotReadyError, match=r"127\.0\.0\.1"):
            await client.tracker.active(timeout_ms=50)
        await client.close()


async def test_controllers_that_come_back_are_found_again() -> None:
    async with FakeQuorum(1) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        active = await client.tracker.active()
        await quorum.nodes[0].kill()
        client.tracker.report_failure(active, "killed")
        assert await client.describe_quorum(timeout_ms=200) is None
        await quorum.nodes[0].start()
        await client.tracker.active(timeout_ms=10_000)
        response = await client.describe_quorum()
        assert response is not None
        assert response.controller_id == 0
        await client.close()


async def test_controllers_that_hang_do_not_keep_another_from_describing_the_quorum() -> None:
    async with FakeQuorum(3) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        quorum.nodes[0].hung = quorum.nodes[1].hung = True
        response = await asyncio.wait_for(client.describe_quorum(timeout_ms=600_000), 30)
        assert response is not None
        assert response.controller_id == 2
        await client.close()


def test_a_caller_that_gives_up_on_the_standbys_leaves_no_error_in_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(controller_client, "STANDBY_WAIT_MS", 600_000)
    errors: list[str] = []

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["message"]))
        async with FakeQuorum(3) as quorum:
            client = ControllerClient(quorum.addresses, SystemClock())
            described = await client.describe_quorum()
            assert described is not None
            for node in described.nodes:
                node.reachable = True
            asking = asyncio.create_task(client.standby_problems(described))
            await asyncio.sleep(0)
            asking.cancel()
            await asyncio.wait([asking])
            await client.close()

    asyncio.run(main())
    gc.collect()
    assert errors == []


@pytest.mark.parametrize("is_noticed", [False, True])
async def test_a_standby_that_hangs_does_not_hide_the_problems_of_another(
    is_noticed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with FakeQuorum(3) as quorum:
        client = ControllerClient(quorum.addresses, SystemClock())
        described = await client.describe_quorum()
        assert described is not None
        described.controller_id = 0
        for node in described.nodes:
            node.reachable = True
            node.last_heard_ms = 10_000_000
        monkeypatch.setattr(controller_client, "PROBE_TIMEOUT_MS", 600_000)
        if is_noticed:  # then nobody waits for it at all
            described.nodes[1].last_heard_ms = 1
            monkeypatch.setattr(controller_client, "STANDBY_WAIT_MS", 600_000)
        quorum.nodes[1].hung = True
        assert list(await asyncio.wait_for(client.standby_problems(described), 30)) == [2]
        await client.close()
