"""The soak runs the common workload for a long time, restarts brokers each minute, and looks for leaks."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from klamm.broker.membership.client import ControllerClient
from klamm.cluster.process.system_clock import SystemClock
from klamm.controller.decisions.limits import RESPONSES_MAX
from klamm.proto.command_pb2 import ELECTION_PREFERRED, Command, ElectLeadersCommand
from klamm.proto.errors import ErrorCode

from campaigns.clients.checker import HistoryChecker
from campaigns.clients.program import CONFLUENT, KLAMM
from campaigns.clients.workload import CLUSTER, ClientWorkload
from campaigns.cluster.cluster import BROKERS, Cluster
from campaigns.faults.injector import Injection
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.history.checker import Verdict
from campaigns.runner import Campaign
from campaigns.soak.leaks import HEADING, find_leaks
from campaigns.soak.sampler import Sampler
from campaigns.workload import Options, Report, say

_RESTART_EVERY_S: Final = 60.0
_COMMANDS_AT_ONCE: Final = 100
_COMMAND_MS_MAX: Final = 30_000
# With the defaults, it would take hours to see that the metadata log is truncated.
_CONTROLLER_CONFIG: Final = {"metadata.snapshot.entries.max": "100", "metadata.tail.records.max": "500"}


class SampledWorkload(ClientWorkload):
    """The common workload, with a sampler that watches the nodes and the programs of the SDK and confluent-kafka."""

    # The history's checker needs all records, so no segment is deleted. More and more segments would look like a leak.
    segment_bytes = 1 << 30
    # glibc gives each thread a heap that keeps freed memory. These heaps fill for minutes, which would hide a leak.
    environment: Mapping[str, str] = {"MALLOC_ARENA_MAX": "1"}

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.sampler = Sampler()

    def start(self) -> None:
        if self.options.seconds > _RESTART_EVERY_S:  # a shorter run restarts no broker
            say("filling the controllers' cache of responses")
            asyncio.run(_fill_response_cache(self.cluster))
        super().start()
        for spec in self.cluster.layout.nodes:
            self.sampler.watch(spec.name, partial(self.cluster.processes.pid, spec), spec.log_path)
        for library in (KLAMM, CONFLUENT):
            program = self.programs.current[library]
            self.sampler.watch(f"client {library}", program.running_pid, program.errors)
        self.sampler.start()

    def finish(self) -> None:
        self.sampler.stop()
        super().finish()

    def close(self) -> None:
        self.sampler.stop()
        super().close()


class SoakChecker(HistoryChecker):
    """In addition to a correct history, every write must be acknowledged, and nothing that a process holds may grow."""

    workload: SampledWorkload

    def judge(self, verdict: Verdict) -> None:
        super().judge(verdict)
        sent, report, watched = verdict.statistics.sent, self.report, self.workload.sampler.watched
        if sent["ok"] < sent.total():
            report.problems.append(
                f"{sent.total() - sent['ok']} records were not acknowledged in spite of clean restarts"
            )
        lives = {name: [life.series for life in process.lives] for name, process in watched.items()}
        findings = find_leaks(lives, report.fault_seconds)
        judged = [each for each in findings if each.trend is not None]
        report.tables.append("\n".join([HEADING, *(each.row() for each in judged)]))
        if len(judged) < len(findings):
            say(f"NOT TESTED: {len(findings) - len(judged)} of {len(findings)} series are too short to show a leak")
        for leak in (each for each in judged if each.rises):
            tasks = f"; its tasks are {watched[leak.process].kinds}" if leak.metric == "tasks" else ""
            report.problems.append(f"{leak.process} leaks {leak.metric}{tasks}")


async def _fill_response_cache(cluster: Cluster) -> None:
    """Sends as many commands without effect as the controllers keep responses for.

    A restarted broker sends only about ten commands, so the cache would otherwise grow for hours, just like a leak.
    """
    controllers = [(spec.host, spec.port) for spec in cluster.layout.controllers]
    client = ControllerClient(controllers, SystemClock(), cluster.layout.network)

    async def elect_nobody() -> None:
        command = Command(elect_leaders=ElectLeadersCommand(election_type=ELECTION_PREFERRED))
        response = await client.submit(command, timeout_ms=_COMMAND_MS_MAX)
        assert response.error_code == ErrorCode.NONE, f"an empty election was refused: {response.error_message}"

    try:
        for _ in range(0, RESPONSES_MAX, _COMMANDS_AT_ONCE):
            await asyncio.gather(*(elect_nobody() for _ in range(_COMMANDS_AT_ONCE)))
    finally:
        await client.close()


def _restart_brokers(fault: Injection[SampledWorkload]) -> None:
    """Restarts the last `--restarts` brokers cleanly, each only when all replicas are in sync again."""
    cluster = fault.cluster
    for broker in cluster.layout.brokers[BROKERS - fault.workload.options.restarts :]:
        fault.begin(broker.name)
        cluster.stop_node(broker)
        cluster.spawn([broker])
        cluster.await_healthy()


SOAK: Final = Campaign(
    summary="brokers restart each minute under load, and nothing may leak",
    cluster=replace(CLUSTER, controller_config=_CONTROLLER_CONFIG),
    workload=SampledWorkload,
    faults=(FaultKind("restart-brokers", _restart_brokers),),
    schedule=OneAtATime(every_s=_RESTART_EVERY_S),
    checker=SoakChecker,
    minutes=5,
)
