"""One run: start a cluster and its clients, inject the faults of a plan, heal, and check the oracles throughout."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Final

from harness.memory_limits import limit_in_this_process
from klamm.client import NewTopic
from simulator.access_faults import keep_permitting
from simulator.damage.operator import Operator
from simulator.damage.scripts import SCRUB_SETTINGS
from simulator.faults import FAULTS, heal
from simulator.machine.loop import _Handle
from simulator.oracles import Oracles
from simulator.oracles.durability.auditor import keep_reading
from simulator.schedule import Plan, Topic, draw
from simulator.throttles import keep_unthrottling
from simulator.topic_creation import create_topics
from simulator.workload import Workload
from simulator.worlds.cluster import ClusterWorld, simulate

STEP_S: Final = 0.01
_HEALED_WITHIN_S: Final = 90.0
_BUCKET_PROBLEMS: Final = ("BUCKET_UNAVAILABLE", "BUCKET_DAMAGED", "UPLOADS_BEHIND", "BACKUP_BEHIND", "SWEEP_FAILS")

type Script = Callable[[ClusterWorld], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a run; `error` is None if every rule held."""

    plan: Plan
    error: BaseException | None
    transcript: str
    acked: int
    simulated_s: float
    digest: str
    """Of all messages in the network; empty unless it was asked for."""


class Run:
    """Runs one plan in a world."""

    def __init__(self, world: ClusterWorld, plan: Plan, script: Script | None = None) -> None:
        """`script` runs after the faults of the plan, and before the healing."""
        self.world = world
        self.plan = plan
        self._script = script
        self.oracles = Oracles(world)
        self.workload = Workload(world, plan.workload)
        self._watching: _Handle | None = None
        self._breach: Exception | None = None
        self._task: asyncio.Task[None] | None = None

    async def go(self) -> None:
        """Runs the whole plan. :raises Breach: a rule was broken. :raises AssertionError: a step did not
        end in time."""
        self._task = asyncio.current_task()
        try:
            await self._go()
        except asyncio.CancelledError:
            self._check()
            raise

    async def _go(self) -> None:
        world, plan = self.world, self.plan
        world.network.delays_ms, world.network.between_nodes_ms = plan.delays_ms, plan.between_nodes_ms
        world.broker_properties |= plan.broker_settings
        world.controller_settings |= plan.controller_settings
        world.sync_delays_ms = plan.sync_delays_ms
        if plan.unsynced is not None:
            world.turn_syncs_off(plan.unsynced)
        if plan.has_bucket:
            world.bucket.misbehave()
        if plan.has_permissions:
            self.oracles.watch_access()
        if plan.has_damage:
            self.oracles.watch_damage()
        elif plan.may_lose_records:
            # An election after this time-out may fork a log, and only runs with damage have an operator for that.
            world.controller_settings.pop("unclean.recovery.timeout.ms", None)
        self.oracles.watch_progress()
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        await self._create_topics()
        self._watch_later()
        self.workload.start()
        undoing = []
        operator = Operator(world)
        if plan.has_damage:
            undoing += map(world.loop.create_task, (operator.keep_watching(), keep_reading(world)))
        began_s = world.loop.time()
        for fault in plan.faults:
            await asyncio.sleep(max(0.0, began_s + fault.at_ms / 1000 - world.loop.time()))
            self._check()
            world.transcript.note(f"fault {fault.kind}")
            FAULTS[fault.kind](world, Random(fault.choice))
            self.oracles.check_progress()
        if self._script is not None:
            await self._script(world)
        await asyncio.sleep(0.25)
        if plan.has_damage:
            operator.heal()
        await heal(world)
        if plan.has_permissions:
            undoing.append(world.loop.create_task(keep_permitting(world)))
        if plan.has_throttles:
            undoing.append(world.loop.create_task(keep_unthrottling(world)))
        self._check()
        await self.workload.end()
        await self._until_healed()
        for task in undoing:
            task.cancel()
        world.tasks += undoing
        self._check()
        if self._watching is not None:
            self._watching.cancel()
        self.oracles.step()
        await self.oracles.finish()
        for task in world.tasks:
            if task.done() and not task.cancelled():
                task.result()

    async def _create_topics(self) -> None:
        async def create() -> None:
            topics = [
                NewTopic(
                    each.name,
                    each.partitions,
                    each.replication_factor,
                    topic_configs={**each.configs, **self.world.sync_configs(each.name)},
                )
                for each in self.plan.topics
            ]
            await create_topics(self.world.bootstrap_servers, topics)

        process = self.world.client("founder", 251)
        task: asyncio.Task[None] = process.run(lambda: self.world.loop.create_task(create()))
        await self.world.until(task.done, "the topics are made")
        task.result()

    def _watch_later(self) -> None:
        self._watching = self.world.loop.call_later(STEP_S, self._watch)

    def _watch(self) -> None:
        try:
            self.oracles.step()
        except Exception as error:  # noqa: BLE001 - `_check` raises it
            self._breach = error
            if self._task is not None:
                self._task.cancel()  # it may be waiting for something that the breach prevents
        else:
            self._watch_later()

    def _check(self) -> None:
        if self._breach is not None:
            raise self._breach
        self.workload.check()

    async def _until_healed(self) -> None:
        loop = self.world.loop
        deadline = loop.time() + _HEALED_WITHIN_S
        while (lacking := self.oracles.healed()) is not None:
            self._check()
            # A restore point needs many calls in a row, so the status may rightly report a bucket that fails half of
            # them.
            is_about_bucket = any(f" reports {kind} " in lacking for kind in _BUCKET_PROBLEMS)
            if is_about_bucket and loop.time() > deadline - _HEALED_WITHIN_S / 2:
                self.world.bucket.heal()
            if loop.time() > deadline:
                raise AssertionError(f"liveness: {_HEALED_WITHIN_S:g} s after healing {lacking}")
            await asyncio.sleep(0.1)


def run_script(
    script: Script, *, seed: int = 0, topic_configs: Mapping[str, str] | None = None, **changes: Any
) -> Outcome:
    """For tests: runs three brokers with clients, all oracles, and no other faults than those of `script`, which finds
    the means to damage files in `world.damage`. The topics are "t" and "compacted", with one partition each.

    :param changes: other values for the fields of the `Plan`.
    :raises AssertionError: a rule was broken, or the cluster did not heal.
    """
    drawn, configs = draw(seed), {"min.insync.replicas": "2", "segment.bytes": "1000", **(topic_configs or {})}
    compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1", "delete.retention.ms": "1000"}
    fields: dict[str, Any] = {
        "brokers": 3,
        "topics": (Topic("t", 1, 3, configs), Topic("compacted", 1, 3, compacted | configs)),
        "delays_ms": (0.2, 0.5),
        "faults": (),
        "has_damage": True,
        "memory_limit_mib": None,
        "unsynced": None,
        "sync_delays_ms": (0.0,),
        **changes,
        "broker_settings": {**drawn.broker_settings, **SCRUB_SETTINGS, **changes.get("broker_settings", {})},
    }
    outcome = run_plan(replace(drawn, **fields), script=script)
    if outcome.error is not None:
        raise AssertionError(f"{outcome.error}\n{outcome.transcript}") from outcome.error
    return outcome


def run_plan(
    plan: Plan,
    around: Callable[[ClusterWorld], None] | None = None,
    *,
    with_digest: bool = False,
    script: Script | None = None,
) -> Outcome:
    """Runs a plan to its end or to the first breach. `around` may change the world before it starts (mutants)."""
    worlds: list[ClusterWorld] = []

    async def main(world: ClusterWorld) -> None:
        worlds.append(world)
        world.network.is_digested = with_digest
        if around is not None:
            around(world)
        try:
            await Run(world, plan, script).go()
        except Exception as error:
            world.transcript.note(f"breach {error}")
            raise

    error: BaseException | None = None
    try:
        with limit_in_this_process(plan.memory_limit_mib):
            simulate(plan.seed, main, brokers=plan.brokers)
    except Exception as failure:  # noqa: BLE001 - any error is an outcome
        error = failure
    world = worlds[0]
    return Outcome(
        plan=plan,
        error=error,
        transcript=world.transcript.text(),
        acked=world.ledger.acked_count,
        simulated_s=world.loop.now_s - 1_000,
        digest=world.network.digest() if with_digest else "",
    )
