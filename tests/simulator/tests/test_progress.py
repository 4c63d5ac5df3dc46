"""Each bound on progress can fail: a bug that only holds the cluster up is found during the run, before any healing."""

import asyncio
import re
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest
from klamm.broker.coordination import loader
from klamm.broker.groups.classic.rebalance import Rebalance
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.log.producers.open_transactions import OpenTransactions
from klamm.broker.replication.rules.leader import LeaderState
from klamm.broker.transactions.transaction import Transaction
from klamm.client import AsyncProducer
from klamm.controller import sessions
from klamm.controller.decisions.election import PartitionChange
from klamm.controller.liveness import Liveness
from klamm.controller.raft.core import RaftCore
from klamm.controller.raft.hardening import HardenedRaft
from klamm.controller.raft.messages import RaftMessages
from klamm.node.links.link_table import LinkTable
from simulator.faults import FAULTS
from simulator.oracles import Breach
from simulator.oracles.transactions.log_oracle import TransactionLogOracle
from simulator.run import Run
from simulator.schedule import CONTROLLER_SETTINGS, Fault, Plan, Topic
from simulator.workload import Workload
from simulator.worlds.cluster import ClusterWorld, simulate

_FAULTS_AT_MS = 4_000
"""The controllers have settled by then."""
_PLAN = Plan(
    seed=1,
    brokers=3,
    topics=(Topic("t", 1, 3, {"min.insync.replicas": "2"}), Topic("compacted", 1, 3, {})),
    delays_ms=(0.2, 1.0),
    faults=(),
    workload=1,
    broker_settings={"replica.lag.time.max.ms": "500", "group.min.session.timeout.ms": "1000"},
    controller_settings={key: values[0] for key, values in CONTROLLER_SETTINGS.items()},
)


class Bug(NamedTuple):
    """A function that takes the place of another, right before the faults."""

    owner: Any
    name: str
    replacement: Any
    faults: tuple[str, ...] = ()


class FewClients(Workload):
    """A producer; from the faults on also a member of a group, and a transaction that nobody ends."""

    def start(self) -> None:
        self.run("producer", lambda name: self.produce(name, "t", strong=True))
        self.world.loop.call_later(_FAULTS_AT_MS / 1000 + 0.1, self._start_others)

    def _start_others(self) -> None:
        self.run("member", lambda name: self.take_part(name, "group", ["t"]))
        self.run("idle", self._leave_open)

    async def _leave_open(self, name: str) -> None:
        servers = self.world.bootstrap_servers
        producer = AsyncProducer(bootstrap_servers=servers, transactional_id=name, transaction_timeout_ms=1_500)
        await producer.start()
        await producer.begin_transaction()
        await producer.send("compacted", b"open", b"key")
        await self.stop.wait()
        await producer.close(60)


def run(faults: tuple[str, ...], *, for_s: int) -> None:
    """The faults are half a second apart, and last. :raises Breach: a rule was broken."""
    kinds = (*faults, *("calm",) * (2 * for_s))
    plan = replace(_PLAN, faults=tuple(Fault(_FAULTS_AT_MS + 500 * at, kind, 1) for at, kind in enumerate(kinds)))

    async def main(world: ClusterWorld) -> None:
        simulation = Run(world, plan)
        simulation.workload = FewClients(world, plan.workload)
        await simulation.go()

    simulate(plan.seed, main, brokers=plan.brokers)


def assert_found(bug: Bug, rule: int, text: str) -> None:
    with ExitStack() as stack:

        def plant(*_: object) -> None:
            stack.enter_context(patch.object(bug.owner, bug.name, bug.replacement))

        stack.enter_context(patch.dict(FAULTS, {"plant": plant}))
        stack.enter_context(patch("simulator.run.heal", side_effect=AssertionError("not found during the run")))
        with pytest.raises(Breach) as raised:
            run(("plant", *bug.faults), for_s=25)
    assert raised.value.rule == rule and re.search(text, raised.value.text), raised.value


def returns(value: object) -> Any:
    return lambda *_, **__: value


async def hangs(*_: object) -> None:
    await asyncio.Event().wait()


def asks_another(raft: HardenedRaft, transferee: int, send: Any = HardenedRaft.send_timeout_now) -> None:
    send(raft, next(voter.node_id for voter in raft.voter_progress() if voter.node_id != transferee))


def steps_down(raft: HardenedRaft) -> None:
    raft._maybe_step_down(raft.current_term + 1)


def only_keeps(change: PartitionChange, target: Any, active: Any) -> int | None:
    leader = change.partition.leader
    return leader if leader in active and leader in target.isr else None


def elects_nobody(change: PartitionChange, build: Any = PartitionChange.build) -> Any:
    """Also ignores comparisons of logs. Each would be committed without a leader, and start the next one at once."""
    with patch.object(PartitionChange, "_fit_leader", only_keeps):
        return build(change) if change.comparison is None else None


def by_text(*cases: tuple[str, Bug]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(("text", "bug"), cases, ids=[text for text, _ in cases])


@pytest.mark.rules("31")
@by_text(
    ("holds proposals", Bug(RaftCore, "_advance_transfer", returns(None), ("hand_over",))),
    ("took over", Bug(HardenedRaft, "send_timeout_now", asks_another, ("hand_over",))),
)
def test_a_hand_over_that_fails_is_noticed(text: str, bug: Bug) -> None:
    assert_found(bug, 31, text)


@pytest.mark.job("tools", keep=1)
@pytest.mark.rules("32")
@by_text(
    ("no controller is active", Bug(RaftMessages, "_on_request_vote", returns(None), ("kill_active",))),
    ("without a fault", Bug(HardenedRaft, "send_what_is_new", steps_down)),
    ("has not committed", Bug(HardenedRaft, "_apply_entries", returns(False), ("create_topic",))),
)
def test_controllers_that_stand_still_are_noticed(text: str, bug: Bug) -> None:
    assert_found(bug, 32, text)


@pytest.mark.job("tools", keep=1)
@pytest.mark.rules("33")
@by_text(
    ("not fenced", Bug(Liveness, "why_dead", returns(None), ("kill_broker",))),
    ("not active", Bug(sessions, "_caught_up", returns(False), ("kill_broker", "restart"))),
    ("nobody leads", Bug(PartitionChange, "build", elects_nobody, ("kill_leader",))),
    ("stays in the ISR", Bug(LeaderState, "_maybe_shrink", returns(()), ("cut_brokers",))),
    ("does not join", Bug(LeaderState, "_may_join", returns(False), ("kill_broker", "restart"))),
    ("high watermark", Bug(LeaderState, "_high_watermark_effects", returns(()))),
)
def test_partitions_that_stand_still_are_noticed(text: str, bug: Bug) -> None:
    assert_found(bug, 33, text)


@pytest.mark.job("tools")
@pytest.mark.rules("38")
def test_a_leader_that_loses_large_messages_and_stays_is_noticed() -> None:
    with patch("simulator.faults._LARGEST_BYTES", (60,)):  # less than any batch
        bug = Bug(LinkTable, "needs_padded_probes", returns(False), ("lose_large_from_leader",))
        assert_found(bug, 38, "loses large messages")


@pytest.mark.job("tools", keep=1)
@pytest.mark.rules("34")
@by_text(
    ("has no coordinator", Bug(loader, "_load", hangs)),
    ("rebalances", Bug(Rebalance, "stabilize", returns(None))),
    ("gets no response", Bug(GroupCoordinator, "_commit", hangs)),
)
def test_groups_that_stand_still_are_noticed(text: str, bug: Bug) -> None:
    assert_found(bug, 34, text)


@pytest.mark.job("tools", keep=1)
@pytest.mark.rules("35")
@by_text(
    ("stays Ongoing", Bug(Transaction, "_ends_ms", returns(10**12))),
    ("stays PrepareAbort", Bug(Transaction, "take_markers", returns(None))),
    ("last stable offset", Bug(OpenTransactions, "drop_stable", returns(None))),
)
def test_transactions_that_stand_still_are_noticed(text: str, bug: Bug) -> None:
    with patch.object(TransactionLogOracle, "stable"):  # it would notice a wrong last stable offset sooner
        assert_found(bug, 35, text)


@pytest.mark.rules("32", "33", "34", "35")
@pytest.mark.job("tools", keep=1)
@pytest.mark.parametrize(
    "faults",
    [
        ("hand_over", "kill_leader"),
        ("kill_active", "kill_broker"),
        ("cut_leader_off",),
        ("calm", "calm", "kill_active", "kill_controller", "kill_broker"),
    ],
    ids=" ".join,
)
def test_a_cluster_without_a_bug_makes_progress_while_faults_last(faults: tuple[str, ...]) -> None:
    run(faults, for_s=12)
