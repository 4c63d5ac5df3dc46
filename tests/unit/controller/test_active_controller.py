"""An active controller's term: when it accepts commands, what it stamps them with, and how it reports their outcome."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from harness.fake_controllers import until
from harness.fake_raft import OUTCOME_UNKNOWN
from harness.metadata_cluster import entry_of
from harness.one_controller import OneController, create_command, register_command
from klamm.cluster.features import FIRST_METADATA_VERSION, METADATA_VERSION
from klamm.controller.active_controller import PROPOSALS_MAX, new_cluster_id
from klamm.controller.decisions.limits import ENTRIES_PER_COMMAND_MAX
from klamm.controller.decisions.state import ControllerState
from klamm.controller.metadata_log import MetadataLog
from klamm.controller.raft.contract import (
    COMMAND_BYTES_MAX,
    NotRaftLeaderError,
    OutcomeUnknownError,
    StateError,
    VoterChangeError,
)
from klamm.controller.state_machine import MetadataStateMachine
from klamm.node.security.authorization import Authorization
from klamm.proto.command_pb2 import (
    ALTER_CONFIG_SET,
    AddControllerCommand,
    AlterableConfig,
    AlterClientQuotasCommand,
    AlterConfigsResource,
    BecomeControllerCommand,
    Command,
    CreatableTopic,
    FenceBrokersCommand,
    FencedBroker,
    IncrementalAlterConfigsCommand,
    RemoveControllerCommand,
    UnfenceBrokerCommand,
    UnregisterBrokerCommand,
    UpdateFeaturesCommand,
)
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.errors import ErrorCode
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_BROKER
from klamm.proto.security_pb2 import ClientQuota, QuotaEntityPart


async def run(
    test: Callable[[OneController], Awaitable[None]], node: Callable[[], OneController] = OneController
) -> None:
    controller = node()
    try:
        await test(controller)
    finally:
        await controller.stop()


async def activate(node: OneController) -> None:
    node.raft.lead()
    await until(lambda: node.controller.is_active)


async def test_a_leader_is_active_once_its_epoch_is_committed() -> None:
    async def test(node: OneController) -> None:
        assert node.controller.active_id is None
        response = await node.submit(register_command())
        assert (response.error_code, response.active_controller_id) == (ErrorCode.NOT_CONTROLLER, -1)
        node.raft.lead()
        assert not node.controller.is_active
        await until(lambda: node.controller.is_active)
        assert node.machine.image.controller_epoch == 1
        assert node.machine.image.controller_id == 0
        assert len(node.machine.image.cluster_id or "") == 22

    await run(test)


async def test_an_unknown_outcome_of_becoming_active_is_tried_again_under_one_request_id() -> None:
    async def test(node: OneController) -> None:
        node.raft.fail_next = [OUTCOME_UNKNOWN, OUTCOME_UNKNOWN]
        node.raft.apply_before_failing = True
        await activate(node)
        assert len({command.request_id for command in node.raft.proposed}) == 1
        assert len(node.raft.proposed) == 3
        assert node.machine.log.end_offset == 2  # the cluster's id and the change of controller, once

    await run(test)


async def test_a_leadership_lost_while_becoming_active_leaves_it_inactive() -> None:
    async def test(node: OneController) -> None:
        node.raft.stuck = asyncio.Event()
        node.raft.lead()
        await asyncio.sleep(0)
        node.raft.follow(2)
        node.raft.stuck.set()
        await asyncio.sleep(0.01)
        assert not node.controller.is_active
        response = await node.submit(register_command())
        assert (response.error_code, response.active_controller_id) == (ErrorCode.NOT_CONTROLLER, 2)

    await run(test)


@pytest.mark.rules("11")
async def test_a_command_of_an_epoch_that_is_over_is_refused() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        late = register_command()
        late.controller_epoch = 1
        node.raft.lead()  # term 2
        await until(lambda: node.machine.image.controller_epoch == 2)
        response = node.machine.apply(entry_of(node.machine.state, late), 99, 2)
        assert b"is over" in response
        assert not node.machine.image.brokers

    await run(test)


@pytest.mark.parametrize(
    "command",
    [
        Command(become_controller=BecomeControllerCommand(controller_id=5, controller_epoch=9)),
        Command(fence_brokers=FenceBrokersCommand(brokers=[FencedBroker(broker_id=1)])),
        Command(unfence_broker=UnfenceBrokerCommand(broker_id=1)),
        Command(),
    ],
)
async def test_what_only_controllers_may_say_is_refused_from_outside(command: Command) -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        command.request_id = b"r" * 16
        proposed = len(node.raft.proposed)
        assert (await node.submit(command)).error_code == ErrorCode.INVALID_REQUEST
        assert len(node.raft.proposed) == proposed

    await run(test)


async def test_malformed_and_oversized_commands_are_refused_before_the_log() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        proposed = len(node.raft.proposed)
        assert (await node.submit(register_command(request=b""))).error_code == ErrorCode.INVALID_REQUEST
        for length in (COMMAND_BYTES_MAX, 3_000_000):  # the first one is too large only with its stamps
            large = create_command("x" * (length - 64))
            assert (await node.submit(large)).error_code == ErrorCode.INVALID_REQUEST
        assert len(node.raft.proposed) == proposed

    await run(test)


async def test_more_topics_than_a_command_may_name_are_refused_before_each_gets_its_stamps() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        proposed = len(node.raft.proposed)
        command = create_command("t")
        command.create_topics.topics.extend([CreatableTopic()] * ENTRIES_PER_COMMAND_MAX)
        response = await node.submit(command)
        assert response.error_code == ErrorCode.INVALID_REQUEST
        assert "10000 topics" in response.error_message
        assert len(node.raft.proposed) == proposed
        assert not any(topic.topic_id for topic in command.create_topics.topics)

    await run(test)


async def test_a_command_just_too_large_for_the_raft_log_is_an_answer_and_no_broken_call() -> None:
    """A broker would take a broken call for a dead controller: it would drop its session, and retry for ever."""

    async def test(node: OneController) -> None:
        await activate(node)
        command = create_command()
        topics = command.create_topics.topics
        for number in range(4_900):
            topics.add(name=f"{number:0200}", num_partitions=1, replication_factor=1)
        assert COMMAND_BYTES_MAX - 50_000 < command.ByteSize() < COMMAND_BYTES_MAX  # without the topics' ids
        assert (await node.submit(command)).error_code == ErrorCode.INVALID_REQUEST
        assert (await node.submit(create_command())).error_code == ErrorCode.NONE

    await run(test)


async def test_what_the_state_machine_may_not_choose_is_stamped() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        forged = register_command()
        forged.time_ms, forged.controller_epoch, forged.seed = 1, 77, 1
        forged.decision_version = METADATA_VERSION + 1
        forged.register_broker.previous_incarnation_alive = True
        assert (await node.submit(forged)).error_code == 0
        stamped = node.raft.proposed[-1]
        assert stamped.controller_epoch == 1
        assert stamped.decision_version == METADATA_VERSION
        assert stamped.time_ms > 1_600_000_000_000
        assert not stamped.register_broker.previous_incarnation_alive
        await node.submit(create_command())
        assert len(node.raft.proposed[-1].create_topics.topics[0].topic_id) == 16
        assert node.raft.proposed[-1].seed != stamped.seed

    await run(test)


def update_features(level: int, *, validate_only: bool = False, upgrade_type: int = 0) -> Command:
    wanted = UpdateFeaturesCommand(metadata_version=level, validate_only=validate_only, upgrade_type=upgrade_type)
    return Command(request_id=bytes([level]) * 16, update_features=wanted)


NEXT = METADATA_VERSION + 1


@pytest.fixture
def next_release(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets the controller support one more level than the one that its cluster starts with."""
    for module in ("features", "state"):
        monkeypatch.setattr(f"klamm.controller.decisions.{module}.METADATA_VERSION", NEXT)


@pytest.mark.usefixtures("next_release")
async def test_an_upgrade_alone_never_raises_the_version_of_the_metadata() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        node.raft.decision_version_of_all = NEXT
        await node.submit(create_command())
        assert node.raft.proposed[-1].decision_version == METADATA_VERSION
        assert (await node.submit(update_features(NEXT, validate_only=True))).error_code == ErrorCode.NONE
        assert node.machine.state.decision_version == node.machine.image.metadata_version == METADATA_VERSION

        assert (await node.submit(update_features(NEXT))).error_code == ErrorCode.NONE
        assert node.machine.state.decision_version == node.machine.image.metadata_version == NEXT
        assert (await node.submit(register_command())).error_code == ErrorCode.UNSUPPORTED_VERSION
        assert node.raft.proposed[-1].decision_version == NEXT

    await run(test)


@pytest.mark.usefixtures("next_release")
@pytest.mark.parametrize(
    ("level", "upgrade_type", "version_of_all", "why"),
    [
        (METADATA_VERSION, 2, NEXT, None),
        (NEXT, 1, METADATA_VERSION, "a controller does not know"),
        (NEXT, 1, NEXT, "broker 1 has an older version"),
        (NEXT + 1, 1, NEXT + 1, f"the active controller knows {NEXT}"),
        (NEXT, 2, NEXT, "a downgrade cannot raise it"),
        (METADATA_VERSION, 4, NEXT, "there is no upgrade type 4"),
        *((24, upgrade_type, NEXT, "cannot be lowered") for upgrade_type in (1, 2, 3)),
    ],
)
async def test_the_level_is_never_lowered_or_raised_beyond_what_all_nodes_support(
    level: int, upgrade_type: int, version_of_all: int, why: str | None
) -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        await node.submit(register_command())
        node.raft.decision_version_of_all = version_of_all
        response = await node.submit(update_features(level, upgrade_type=upgrade_type))
        assert response.error_code == (ErrorCode.INVALID_UPDATE_VERSION if why else ErrorCode.NONE)
        assert (why or "") in response.error_message
        assert node.machine.state.decision_version == node.machine.image.metadata_version == METADATA_VERSION

    await run(test)


def test_a_command_below_the_first_level_is_not_applied() -> None:
    machine = MetadataStateMachine(MetadataLog())
    command = Command(decision_version=FIRST_METADATA_VERSION - 1)
    command.become_controller.controller_epoch = 1
    command.become_controller.proposed_cluster_id = "c" * 22
    with pytest.raises(StateError, match="another version"):
        machine.apply(command.SerializeToString(), 2, 1)
    assert machine.image.end_offset == 0


def test_a_snapshot_of_a_newer_version_is_not_taken() -> None:
    newer = replace(ControllerState.empty(), decision_version=METADATA_VERSION + 1)
    with pytest.raises(StateError, match="upgrade"):
        MetadataStateMachine(MetadataLog()).restore(newer.snapshot())


async def test_a_setting_without_effect_gives_one_line(caplog: pytest.LogCaptureFixture) -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        alter = Command(request_id=b"c" * 16)
        resource = alter.incremental_alter_configs.resources.add(resource_type=4, resource_name="")
        for name in ("log.roll.jitter.ms", "log.retention.ms", "compression.lz4.level"):
            resource.configs.add(name=name, value="2")
        await node.submit(alter)

    await run(test)
    assert caplog.messages.count("settings_without_effect keys=compression.lz4.level,log.roll.jitter.ms") == 1


async def test_the_files_topic_defaults_yield_to_the_clusters() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        await node.submit(create_command("a", b"a" * 16))
        assert node.machine.image.cluster_defaults() == {"num.partitions": "4"}
        alter = Command(request_id=b"c" * 16)
        resource = alter.incremental_alter_configs.resources.add(resource_type=4, resource_name="")
        resource.configs.add(name="num.partitions", value="2")
        assert (await node.submit(alter)).incremental_alter_configs.resources[0].error_code == 0
        await node.submit(create_command("b", b"b" * 16))
        assert node.raft.proposed[-1].create_topics.topics[0].num_partitions == -1
        assert node.machine.image.cluster_defaults() == {"num.partitions": "2"}

    await run(test, lambda: OneController(file_settings={"num.partitions": "4"}))


@pytest.mark.rules("16")
async def test_an_unknown_outcome_is_a_time_out_and_the_retry_gets_the_remembered_answer() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        node.raft.fail_next, node.raft.apply_before_failing = [OUTCOME_UNKNOWN], True
        first = await node.submit(register_command())
        assert first.error_code == ErrorCode.REQUEST_TIMED_OUT
        end_offset = node.machine.log.end_offset
        second = await node.submit(register_command())
        assert second.error_code == 0
        assert second.register_broker.broker_epoch == end_offset - 1
        assert node.machine.log.end_offset == end_offset

    await run(test)


async def test_commands_under_way_are_bounded() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        node.raft.stuck = asyncio.Event()
        command = Command(unregister_broker=UnregisterBrokerCommand(broker_id=9))
        tasks = []
        for number in range(PROPOSALS_MAX):
            command.request_id = number.to_bytes(16)
            tasks.append(asyncio.ensure_future(node.submit(Command.FromString(command.SerializeToString()))))
        await asyncio.sleep(0)
        command.request_id = b"x" * 16
        assert (await node.submit(command)).error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED
        node.raft.stuck.set()
        await asyncio.gather(*tasks)
        assert (await node.submit(command)).error_code == ErrorCode.BROKER_ID_NOT_REGISTERED

    await run(test)


async def test_a_live_holder_of_the_id_is_named_by_its_session() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        epoch = (await node.submit(register_command())).register_broker.broker_epoch
        stream = node.sessions.open()
        reading = asyncio.ensure_future(node.sessions.read(stream, _one(epoch)))
        assert await stream.next_response() is not None
        other = register_command(incarnation=b"j" * 16, request=b"s" * 16)
        assert (await node.submit(other)).error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
        reading.cancel()

    await run(test)


async def _one(epoch: int):  # type: ignore[no-untyped-def]
    yield BrokerHeartbeat(broker_id=1, broker_epoch=epoch)
    await asyncio.Event().wait()


def test_cluster_ids_are_as_kafka_makes_them() -> None:
    ids = {new_cluster_id() for _ in range(500)}
    assert len(ids) == 500
    assert all(len(text) == 22 and text[0] != "-" for text in ids)


# --- commands of clients ---------------------------------------------------------------------------------------


def retention(principal: str, hours: int) -> Command:
    """Changes a default of the cluster, always under the same request id."""
    config = AlterableConfig(name="log.retention.ms", operation=ALTER_CONFIG_SET, value=str(hours))
    resource = AlterConfigsResource(resource_type=CONFIG_RESOURCE_BROKER, configs=[config])
    return Command(
        request_id=b"r" * 16,
        principal=principal,
        client_host="10.0.0.1",
        incremental_alter_configs=IncrementalAlterConfigsCommand(resources=[resource]),
    )


async def test_a_client_needs_the_permission_at_the_controllers_too(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")

    async def test(node: OneController) -> None:
        await activate(node)
        refused = await node.submit(retention("User:eve", 1))
        assert refused.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert not node.machine.image.cluster_config()
        line = "operation=ALTER_CONFIGS resource=CLUSTER name='kafka-cluster'"
        assert f"access_denied principal='User:eve' host=10.0.0.1 {line}" in caplog.messages
        assert (await node.submit(retention("User:admin", 2))).error_code == ErrorCode.NONE
        assert node.machine.image.cluster_config()["log.retention.ms"] == "2"

    authorization = Authorization(enabled=True, super_users=frozenset({"User:admin"}))
    await run(test, lambda: OneController(authorization=authorization))


async def test_replacing_all_settings_removes_none_that_the_check_of_permissions_has_not_seen() -> None:
    """Removing a setting of TLS takes Alter, but the permissions are checked before earlier commands are committed."""
    client_auth = "listener.name.kafka.ssl.client.auth"

    def change(name: str, value: str, *, replaces: bool = False) -> Command:
        command = retention("User:ann", 1)
        (resource,) = command.incremental_alter_configs.resources
        resource.configs[0].name, resource.configs[0].value, resource.replace = name, value, replaces
        resource.resource_name = "1"
        return command

    async def test(node: OneController) -> None:
        await activate(node)
        await node.submit(register_command())
        await node.submit(change("log.retention.ms", "1"))
        assert node.machine.image.configs[CONFIG_RESOURCE_BROKER, "1"]
        node.raft.stuck = asyncio.Event()
        racing = change(client_auth, "required"), change("max.connections", "99", replaces=True)
        responses = asyncio.gather(*map(node.submit, racing))
        await asyncio.sleep(0)
        node.raft.stuck.set()
        await responses
        assert node.machine.image.configs[CONFIG_RESOURCE_BROKER, "1"] == {
            client_auth: "required",
            "max.connections": "99",
        }

    await run(test)


async def test_a_controller_that_is_not_active_refuses_nobody_by_rules_that_it_may_not_know() -> None:
    """Clients give up after such an error. NOT_CONTROLLER sends the broker to the active controller instead."""

    async def test(node: OneController) -> None:
        assert (await node.submit(retention("User:ann", 1))).error_code == ErrorCode.NOT_CONTROLLER

    await run(test, lambda: OneController(authorization=Authorization(enabled=True)))


@pytest.mark.hole("10-repeated-request-id")
async def test_an_answer_belongs_to_the_client_and_the_command_that_got_it() -> None:
    """Clients choose the ids of their requests, so another one may guess or repeat them."""

    async def test(node: OneController) -> None:
        await activate(node)

        async def kept(principal: str, hours: int) -> str:
            assert (await node.submit(retention(principal, hours))).error_code == ErrorCode.NONE
            return node.machine.image.cluster_config()["log.retention.ms"]

        assert await kept("User:ann", 1) == "1"
        assert await kept("User:ann", 2) == "2", "another command"
        assert await kept("User:ann", 1) == "2", "the first one, sent again"
        assert await kept("User:eve", 1) == "1", "somebody else's"

    await run(test)


async def test_a_command_counts_once_towards_a_quota_however_often_it_is_sent() -> None:
    """Otherwise the retry of a command whose answer was lost would be refused, though it was carried out."""

    async def test(node: OneController) -> None:
        await activate(node)
        quota = ClientQuota(entity=[QuotaEntityPart(type="user", name="ann")], key="controller_mutation_rate", value=1)
        limit = Command(request_id=b"q" * 16, alter_client_quotas=AlterClientQuotasCommand(quotas=[quota]))
        assert (await node.submit(limit)).error_code == ErrorCode.NONE
        command = create_command()
        command.principal, command.refuses_excess = "User:ann", True
        command.create_topics.topics[0].num_partitions = 100
        node.raft.fail_next, node.raft.apply_before_failing = [OUTCOME_UNKNOWN], True
        sent = command.SerializeToString()
        assert (await node.submit(Command.FromString(sent))).error_code == ErrorCode.REQUEST_TIMED_OUT
        assert (await node.submit(Command.FromString(sent))).error_code == ErrorCode.NONE
        command.request_id = b"n" * 16
        assert (await node.submit(command)).error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED

    await run(test)


async def test_a_topic_that_is_refused_does_not_count_for_the_quota() -> None:
    """One number that is too large would keep its user from changing topics for days."""

    async def test(node: OneController) -> None:
        await activate(node)
        quota = ClientQuota(entity=[QuotaEntityPart(type="user", name="ann")], key="controller_mutation_rate", value=1)
        limit = Command(request_id=b"q" * 16, alter_client_quotas=AlterClientQuotasCommand(quotas=[quota]))
        assert (await node.submit(limit)).error_code == ErrorCode.NONE
        errors = []
        for number, partitions in enumerate((1_000_000, 10, 10, 10)):
            command = create_command()
            command.request_id, command.principal, command.refuses_excess = bytes([number]) * 16, "User:ann", True
            command.create_topics.topics[0].num_partitions = partitions
            [topic] = (await node.submit(command)).create_topics.topics
            errors.append(topic.error_code)
        # No broker is registered, so each is refused for its own fault. None is refused for the quota.
        assert errors == [ErrorCode.INVALID_PARTITIONS, *[ErrorCode.INVALID_REPLICATION_FACTOR] * 3]

    await run(test)


async def test_the_quorum_is_changed_and_the_metadata_log_stays_the_same() -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        proposed = len(node.raft.proposed)
        added = AddControllerCommand(controller_id=4, host="c", port=1)
        assert (await node.submit(Command(request_id=b"a" * 16, add_controller=added))).error_code == ErrorCode.NONE
        removed = RemoveControllerCommand(controller_id=1, directory_id=b"")
        assert (await node.submit(Command(request_id=b"b" * 16, remove_controller=removed))).error_code == 0
        addition, removal = node.raft.changes
        assert (addition.voter.node_id, addition.any_directory, addition.request_id) == (4, True, b"a" * 16)
        assert (removal.voter.node_id, removal.removes, removal.any_directory) == (1, True, False)
        assert len(node.raft.proposed) == proposed

    await run(test)


@pytest.mark.parametrize(
    ("failure", "error"),
    [
        (NotRaftLeaderError(None), ErrorCode.NOT_CONTROLLER),
        (OutcomeUnknownError("a test says so"), ErrorCode.REQUEST_TIMED_OUT),
        (VoterChangeError(ErrorCode.DUPLICATE_VOTER, "it is there"), ErrorCode.DUPLICATE_VOTER),
    ],
)
async def test_why_the_quorum_was_not_changed(failure: Exception, error: ErrorCode) -> None:
    async def test(node: OneController) -> None:
        await activate(node)
        node.raft.fail_next.append(failure)
        command = Command(request_id=b"a" * 16, add_controller=AddControllerCommand(controller_id=4))
        assert (await node.submit(command)).error_code == error

    await run(test)
