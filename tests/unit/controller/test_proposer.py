"""The active controller decides each command once, and the journal carries the result."""

import asyncio
import zlib
from dataclasses import replace

import pytest
from harness.fake_raft import OUTCOME_UNKNOWN
from harness.metadata_cluster import MetadataCluster, entry_of
from harness.one_controller import create_command
from klamm.cluster.features import METADATA_VERSION, RECORDED_DECISIONS_VERSION
from klamm.controller import proposer
from klamm.controller.active_controller import ActiveController
from klamm.controller.decisions import state as decisions
from klamm.controller.metadata_log import MetadataLog
from klamm.controller.raft.contract import RaftRole, StateError
from klamm.controller.state_machine import MetadataStateMachine
from klamm.node.process.system_clock import SystemClock
from klamm.proto.command_pb2 import Command
from klamm.proto.errors import ErrorCode
from klamm.proto.journal_pb2 import JournalEntry
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_BROKER

OLD_LEVEL = RECORDED_DECISIONS_VERSION - 1


class Quorum:
    """An active controller and a standby. It stands in for Raft, and commits only when the test says so."""

    role = RaftRole.LEADER
    term = 2
    leader_id = 0
    decision_version_of_all = METADATA_VERSION
    voters = (0,)

    def __init__(self, level):
        cluster = MetadataCluster()
        first = {"controller_epoch": 1, "proposed_cluster_id": "A" * 22}
        cluster.send(Command(controller_epoch=1, decision_version=level, become_controller=first))
        cluster.start_brokers(1)
        self.snapshot = replace(cluster.state, decision_version=level).snapshot()
        self.active, self.standby = self.new_machine(), self.new_machine()
        self.waiting = []
        self.journal = []
        self.controller = ActiveController(
            node_id=0,
            raft=self,
            machine=self.active,
            clock=SystemClock(),
            file_settings={},
            is_broker_alive=lambda _: True,
            on_active=lambda: None,
            on_resigned=lambda: None,
        )

    def new_machine(self):
        machine = MetadataStateMachine(MetadataLog())
        machine.restore(self.snapshot)
        return machine

    async def propose(self, command, *, timeout_ms):
        self.waiting.append((command, asyncio.get_running_loop().create_future()))
        return await self.waiting[-1][1]

    async def submit(self, command):
        """Returns the task that waits for the response, once the command is in flight."""
        task = asyncio.create_task(self.controller.submit(command, timeout_ms=30_000))
        await settle()
        return task

    async def create(self, name, request=None):
        return await self.submit(create_command(name, (request or name).encode().ljust(16)))

    async def commit(self):
        """Commits entries until none is proposed any more."""
        await settle()
        while self.waiting:
            entry, future = self.waiting.pop(0)
            self.journal.append(entry)
            result = self.active.apply(entry, 0, 0)
            assert self.standby.apply(entry, 0, 0) == result
            assert self.standby.state == self.active.state
            if not future.done():
                future.set_result(result)
            await settle()


async def settle():
    for _ in range(5):
        await asyncio.sleep(0)


async def run(test, level=METADATA_VERSION):
    quorum = Quorum(level)
    quorum.controller.role_changed(RaftRole.LEADER, quorum.term)
    await quorum.commit()
    quorum.journal_start = len(quorum.journal)
    await test(quorum)
    await quorum.controller.stop()


def outcome(task):
    response = task.result()
    return response.error_code or response.create_topics.topics[0].error_code


async def test_a_command_is_decided_against_those_in_flight() -> None:
    async def test(quorum):
        tasks = [await quorum.create("a"), await quorum.create("a", "again"), await quorum.create("b")]
        assert len(quorum.waiting) == 3 and not quorum.active.image.topics
        assert not any(task.done() for task in tasks)
        await quorum.commit()
        assert list(map(outcome, tasks)) == [ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.NONE]
        assert len(quorum.journal) == quorum.journal_start + 3

    await run(test)


@pytest.mark.parametrize("is_committed", [True, False])
async def test_a_proposal_that_times_out_spoils_no_other_decision(is_committed: bool) -> None:
    async def test(quorum):
        first, behind = await quorum.create("a"), await quorum.create("a", "again")
        _, future = quorum.waiting[0] if is_committed else quorum.waiting.pop(0)
        future.set_exception(OUTCOME_UNKNOWN)
        await settle()
        # These have as many records as the first, so the end offset could not tell their states from its state.
        later = [await quorum.create("b"), await quorum.create("b", "b again"), await quorum.create("c")]
        await quorum.commit()
        assert outcome(first) == ErrorCode.REQUEST_TIMED_OUT
        assert outcome(behind) == (ErrorCode.TOPIC_ALREADY_EXISTS if is_committed else ErrorCode.NONE)
        assert list(map(outcome, later)) == [ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.NONE]
        assert sorted(quorum.standby.image.topics) == ["a", "b", "c"]

    await run(test)


@pytest.mark.parametrize("hangs_up", [False, True])
async def test_commands_are_carried_out_although_their_callers_stop_waiting(hangs_up: bool) -> None:
    async def test(quorum):
        for name in "abc":
            task = await quorum.create(name)
            if hangs_up:
                task.cancel()
            else:
                quorum.waiting[-1][1].set_exception(OUTCOME_UNKNOWN)
            await settle()
        await quorum.create("patient")
        await quorum.commit()
        assert sorted(quorum.standby.image.topics) == ["a", "b", "c", "patient"]
        assert len(quorum.journal) == quorum.journal_start + 4  # nothing was decided twice
        assert not quorum.active.own_decisions

    await run(test)


async def test_a_lost_proposal_is_forgotten_although_nobody_waits_for_the_next_one() -> None:
    async def test(quorum):
        await quorum.create("lost")
        quorum.waiting.pop()[1].set_exception(OUTCOME_UNKNOWN)
        for name in ("behind", "later"):
            await quorum.create(name)
            quorum.waiting[-1][1].set_exception(OUTCOME_UNKNOWN)
            await quorum.commit()
        assert "later" in quorum.standby.image.topics and "lost" not in quorum.standby.image.topics

    await run(test)


async def test_a_request_that_is_repeated_after_a_timeout_is_carried_out_once() -> None:
    async def test(quorum):
        await quorum.create("a")
        quorum.waiting[0][1].set_exception(OUTCOME_UNKNOWN)
        await settle()
        repeated = await quorum.create("a")
        await quorum.commit()
        assert repeated.result().create_topics.topics[0].topic_id == quorum.standby.image.topics["a"].topic_id.bytes

    await run(test)


async def test_a_new_term_forgets_the_commands_that_were_in_flight() -> None:
    async def test(quorum):
        await quorum.create("a")
        _, lost = quorum.waiting.pop()
        quorum.term += 2
        quorum.controller.role_changed(RaftRole.LEADER, quorum.term)
        await quorum.commit()
        again = await quorum.create("a", "again")
        await quorum.commit()
        assert outcome(again) == ErrorCode.NONE
        assert len(quorum.journal) == quorum.journal_start + 2  # no entry was outdated
        lost.set_exception(OUTCOME_UNKNOWN)

    await run(test)


async def test_a_replay_runs_no_rule_and_names_the_author(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(quorum):
        command = create_command("a")
        command.principal, command.client_host = "User:alice", "::1"
        await quorum.submit(command)
        await quorum.commit()
        monkeypatch.setattr(decisions, "_DECIDE", {})
        restarted, audited = quorum.new_machine(), []
        restarted.on_records = lambda command, *_: audited.append(command)
        for entry in quorum.journal:
            restarted.apply(entry, 0, 0)
        assert restarted.state == quorum.active.state and "a" in restarted.image.topics
        last = audited[-1]
        assert (last.principal, last.client_host, last.WhichOneof("command")) == ("User:alice", "::1", "create_topics")
        assert last.time_ms == command.time_ms

    await run(test)


async def test_the_journal_lacks_the_arguments_of_a_refused_command() -> None:
    async def test(quorum):
        configs = [{"name": "ssl.key.password", "value": "hunter2"}]
        resource = {"resource_type": CONFIG_RESOURCE_BROKER, "resource_name": "1", "configs": configs}
        task = await quorum.submit(Command(request_id=bytes(16), incremental_alter_configs={"resources": [resource]}))
        await quorum.commit()
        assert task.result().incremental_alter_configs.resources[0].error_code == ErrorCode.INVALID_REQUEST
        decision = zlib.decompress(JournalEntry.FromString(quorum.journal[-1]).decision)
        assert b"ssl.key.password" in decision and b"hunter2" not in decision

    await run(test)


async def test_a_decision_that_is_too_large_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(quorum):
        monkeypatch.setattr(proposer, "ENTRY_BYTES_MAX", 400)
        command = create_command("large")
        command.create_topics.topics[0].num_partitions = 500
        tasks = [await quorum.submit(command), await quorum.create("a")]
        await quorum.commit()
        assert list(map(outcome, tasks)) == [ErrorCode.POLICY_VIOLATION, ErrorCode.NONE]
        assert list(quorum.standby.image.topics) == ["a"]

    await run(test)


def finalization():
    return Command(request_id=b"f" * 16, update_features={"metadata_version": RECORDED_DECISIONS_VERSION})


async def test_the_journal_holds_commands_until_the_upgrade_is_finalized() -> None:
    async def test(quorum):
        await quorum.create("before")
        await quorum.commit()
        old = Command.FromString(quorum.journal[-1])
        assert (old.create_topics.topics[0].name, old.decision_version) == ("before", OLD_LEVEL)
        assert not quorum.standby.wants_snapshot()

        await quorum.submit(finalization())
        overtaken = await quorum.create("overtaken")
        await quorum.commit()
        assert outcome(overtaken) == ErrorCode.NONE
        assert JournalEntry.FromString(quorum.journal[-1]).decision
        for machine in (quorum.active, quorum.standby):
            assert machine.wants_snapshot()
            assert decisions.ControllerState.restore(machine.snapshot()) == machine.state
            assert not machine.wants_snapshot()

    await run(test, OLD_LEVEL)


async def test_an_unknown_field_of_a_command_is_not_taken_for_a_decision() -> None:
    async def test(quorum):
        command = finalization()
        decision = JournalEntry.FromString(entry_of(quorum.active.state, create_command("a"))).decision
        command.MergeFromString(JournalEntry(decision=decision).SerializeToString())
        await quorum.submit(command)
        await quorum.commit()
        assert quorum.standby.image.metadata_version == RECORDED_DECISIONS_VERSION

    await run(test, OLD_LEVEL)


def test_every_release_can_read_the_level_of_an_entry() -> None:
    entry = JournalEntry(decision_version=METADATA_VERSION + 1, decision=b"of a later format").SerializeToString()
    assert Command.FromString(entry).decision_version == METADATA_VERSION + 1
    with pytest.raises(StateError, match="upgrade this controller"):
        MetadataStateMachine(MetadataLog()).apply(entry, 1, 1)
