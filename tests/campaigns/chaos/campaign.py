"""A campaign from beginning to end: cluster, clients, faults, healing, final reads, a clean stop, and the verdict."""

from __future__ import annotations

import logging
import os
import subprocess
import time
import uuid
from collections.abc import Collection, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Final

from campaigns.chaos.aftermath import DamagedReplicaError, read_replicas, unexpected_errors_in_logs
from campaigns.chaos.client import Spot
from campaigns.chaos.client_program import KLAMM, LIBRARIES
from campaigns.chaos.cluster import BROKERS_MAX, CONTROLLERS, MIN_ISR, HostedCluster
from campaigns.chaos.copiers import topics as copier_topics
from campaigns.chaos.copiers.work import CopyWork
from campaigns.chaos.coverage import Coverage, missing_endings, missing_refusals
from campaigns.chaos.fault_actions import do_fault
from campaigns.chaos.fault_runner import Arena, FaultRunner
from campaigns.chaos.fleet import HOST, Fleet, FleetSettings
from campaigns.chaos.groups_at_the_end import OFFSETS_TOPIC, TRANSACTIONS_TOPIC, InternalTopic, ask_coordinators
from campaigns.chaos.guard import TOKEN_FILE, start_guard
from campaigns.chaos.history.checker import Verdict, check
from campaigns.chaos.history.endings import ALL
from campaigns.chaos.history.history import HistoryFile, HistoryWriter, Operation
from campaigns.chaos.nemesis import CHANGES, CUTS, FaultKind, draw_plan
from campaigns.chaos.network import Network, make_network
from campaigns.chaos.users import COPIER, create_users, write_connections
from klamm.client import Admin, NewTopic
from klamm.deploy.machine.errors import DeployError, WaitTimeoutError
from klamm.deploy.machine.layout import BROKER, CONTROLLER
from klamm.deploy.machine.reaper import TOKEN_VARIABLE
from klamm.proto.errors import TopicAlreadyExistsError

TOPICS: Final[Mapping[str, int]] = {"orders": 4, "payments": 3, "visits": 2}
"""Of the clients without transactions."""
TOPIC_CONFIG: Final = {
    "min.insync.replicas": str(MIN_ISR),
    "retention.ms": "-1",
    "segment.bytes": "1048576",  # small: segments are rolled, and old ones read
}
PARTITIONS: Final[tuple[Spot, ...]] = tuple(
    (topic, number) for topic, count in TOPICS.items() for number in range(count)
)
ALL_TOPICS: Final[Mapping[str, int]] = {**TOPICS, **copier_topics.TOPICS}
ALL_PARTITIONS: Final[tuple[Spot, ...]] = tuple(
    (topic, number) for topic, count in ALL_TOPICS.items() for number in range(count)
)
"""Their places are the history's numbers; those of `PARTITIONS` come first."""
DISK_BYTES: Final = 768 << 20
WHOLE_SECONDS_MAX: Final = 120.0
"""After the last fault has healed, every partition must be led, with a full ISR, by then."""


@dataclass(frozen=True, slots=True)
class CampaignSettings:
    """What was asked for."""

    seed: int
    seconds: float
    folder: Path
    workers: int  # threads of each client program
    pace_s: float  # mean rest of a thread between two operations
    kinds: frozenset[FaultKind] | None = None  # None: all that can be done here
    loopback: bool = False  # all nodes on this host, whether or not they could have their own
    secure: bool = False  # clients need TLS and a login, and nodes certificates


@dataclass(slots=True)
class CampaignResult:
    """What came of it."""

    trouble: list[str] = field(default_factory=list)
    """All that must not be and that the history does not show: a node that did not start, a traceback in its log."""
    passed: Mapping[str, int] = field(default_factory=dict)
    verdict: Verdict | None = None
    history: Path | None = None

    @property
    def ok(self) -> bool:
        """Nothing was amiss, and everything was judged."""
        return not self.trouble and self.verdict is not None and self.verdict.ok


class Campaign:
    """Run once. What it says while it runs goes to stdout."""

    def __init__(self, settings: CampaignSettings) -> None:
        self._settings = settings
        self._began = time.monotonic()
        self._token = uuid.uuid4().hex
        self._result = CampaignResult(history=settings.folder / "history.jsonl")

    def run(self) -> CampaignResult:
        """Everything. Whatever happens, no process, namespace or disk of it stays."""
        settings = self._settings
        settings.folder.mkdir(parents=True)
        logging.basicConfig(filename=settings.folder / "campaign.log")  # of its own clients, which faults hit, too
        token_file = settings.folder / TOKEN_FILE
        token_file.write_text(self._token, encoding="ascii")
        with ExitStack() as exits:
            exits.callback(token_file.unlink)
            guard = start_guard(self._token, settings.folder)
            exits.callback(_dismiss, guard)
            network = self._make_network()
            exits.callback(network.close)
            cluster = HostedCluster(
                settings.folder / "nodes",
                network,
                token=self._token,
                disk_bytes=DISK_BYTES,
                secure=settings.secure,
            )
            exits.callback(cluster.close)
            facts = {"seed": str(settings.seed), "seconds": f"{settings.seconds:g}", "commit": commit()}
            facts["cluster"] = "secure" if settings.secure else "plain"
            history = exits.enter_context(HistoryWriter(settings.folder / "history.jsonl", facts))
            cluster.start()
            create_topics(cluster)
            create_users(cluster, TOPICS)
            settings_of_clients = self._fleet_settings(cluster)
            fleet = Fleet(network, settings_of_clients)
            exits.callback(fleet.close)
            numbers = {spot: number for number, spot in enumerate(ALL_PARTITIONS)}
            folder = settings.folder / "copiers"
            connections = write_connections(cluster, folder, COPIER)
            of_copiers = replace(settings_of_clients, folder=folder, connections=connections)
            copying = CopyWork(cluster, network, of_copiers, numbers)
            exits.callback(copying.close)
            self._inflict(cluster, network, fleet, copying, history)
            self._look_at_the_end(cluster, fleet, copying, history)
        logs = {spec.name: spec.log_path for spec in cluster.layout.nodes}
        self._result.trouble += unexpected_errors_in_logs(logs)
        self._say("checking the history")
        self._result.verdict = verdict = check(HistoryFile(settings.folder / "history.jsonl"))
        kills_clients = settings.kinds is None or FaultKind.KILL_CLIENT in settings.kinds
        endings = verdict.statistics.endings.get(ALL, {})
        self._result.trouble += missing_endings(endings, settings.seconds, kills_clients=kills_clients)
        statistics = verdict.statistics
        self._result.trouble += missing_refusals(statistics.revocations, statistics.refused, settings.seconds)
        return self._result

    # --- its parts -----------------------------------------------------------------------------------------------

    def _make_network(self) -> Network:
        hosts = [f"{CONTROLLER}-{n}" for n in range(1, CONTROLLERS + 1)]
        hosts += [f"{BROKER}-{n}" for n in range(1, BROKERS_MAX + 1)]
        network, words = make_network([*hosts, HOST], loopback=self._settings.loopback)
        self._say(f"seed {self._settings.seed}, {self._settings.seconds:g} s; hosts: {words}")
        return network

    def _inflict(
        self, cluster: HostedCluster, network: Network, fleet: Fleet, copying: CopyWork, history: HistoryWriter
    ) -> None:
        kinds = self._kinds(cluster, network)
        plan = draw_plan(self._settings.seed, self._settings.seconds, kinds)
        security = "with TLS, logins and ACLs" if self._settings.secure else "without logins"
        self._say(f"cluster is up, {security}; {len(plan)} faults of {len(kinds)} kinds are planned")
        fleet.start()
        without_java = copying.start()
        if without_java is not None:
            self._say(f"NOT DONE: transactions with Kafka's Java client: {without_java}")
        arena = Arena(cluster, network, fleet, copying.copiers, self._say)
        runner = FaultRunner(arena, plan, do_fault, history.append)
        try:
            runner.run(time.monotonic(), self._settings.seconds)
        except BaseException:
            cluster.give_up()
            raise
        finally:
            runner.heal()
        for revocation in arena.revocations:
            history.append(revocation)
        self._result.trouble += runner.trouble
        self._result.passed = runner.passed
        if plan and sum(runner.passed.values()) == len(plan):
            self._result.trouble.append("every fault was passed over")

    def _look_at_the_end(self, cluster: HostedCluster, fleet: Fleet, copying: CopyWork, history: HistoryWriter) -> None:
        result = self._result
        self._say("faults have healed; waiting for the cluster to be whole")
        try:
            cluster.wait_until(
                lambda: not cluster.problems(), timeout_s=WHOLE_SECONDS_MAX, what="the cluster to be whole"
            )
        except WaitTimeoutError as error:
            result.trouble.append(f"liveness: {error}: {'; '.join(cluster.problems())}")
        self._say("stopping the clients")
        result.trouble += fleet.stop()
        self._say("the copiers come to the end of their input")
        trouble, left = copying.finish()
        result.trouble += trouble
        history.append(left)
        ends = end_offsets(cluster)
        if ends is None:
            result.trouble.append("liveness: not every leader tells its high watermark")
        else:
            self._say(f"every client reads everything: {sum(ends)} records")
            result.trouble += fleet.read_all(ends)
        groups = set()
        coverage = Coverage(LIBRARIES, copying.copiers.groups)
        for entry in chain(fleet.operations(), copying.entries(fleet.new_process)):
            history.append(entry)
            if isinstance(entry, Operation):
                coverage.note(entry)
                if entry.kind == "commit" and entry.group is not None:
                    groups.add(entry.group)
        result.trouble += coverage.gaps()
        internal_topics = self._ask_for_offsets(cluster, fleet, sorted(groups), history)
        replicas = {spot: list(one.replicas) for spot, one in cluster.partitions().items()}
        self._say("stopping the nodes")
        killed = cluster.stop()
        result.trouble += [f"{name} did not stop in time and was killed" for name in killed]
        self._read_replicas(cluster, replicas, internal_topics, history)

    def _ask_for_offsets(
        self, cluster: HostedCluster, fleet: Fleet, groups: list[str], history: HistoryWriter
    ) -> list[InternalTopic]:
        """Asks each coordinator first, so that all that it tells lies before the high watermarks."""
        self._say(f"what {len(groups)} groups have committed is asked for")
        for operation in ask_coordinators(cluster.connection(KLAMM), groups, ALL_PARTITIONS, fleet.new_process()):
            history.append(operation)
            if operation.outcome != "ok":
                self._result.trouble.append(f"liveness: offsets of group {operation.group}: {operation.error}")
        found = []
        for name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
            topic = InternalTopic.look(cluster, name)
            if topic is not None:
                found.append(topic)
            else:
                self._result.trouble.append(f"liveness: not every leader of {name} tells its high watermark")
        return found

    def _read_replicas(
        self,
        cluster: HostedCluster,
        replicas: Mapping[Spot, list[int]],
        internal_topics: Sequence[InternalTopic],
        history: HistoryWriter,
    ) -> None:
        folders = {spec.node_id: spec.data_folder for spec in cluster.layout.brokers}
        if any(spot not in replicas for spot in ALL_PARTITIONS):
            self._result.trouble.append("liveness: no broker told who has the replicas")
            return
        try:
            for replica in read_replicas(folders, ALL_PARTITIONS, replicas):
                history.append(replica)
            for topic in internal_topics:
                for log in topic.read(folders, ALL_PARTITIONS):
                    history.append(log)
        except DamagedReplicaError as error:
            self._result.trouble.append(f"damaged replica: {error}")

    def _kinds(self, cluster: HostedCluster, network: Network) -> Collection[FaultKind]:
        """Those that were asked for and can be done; says which cannot."""
        impossible: dict[FaultKind, str] = {}
        if not network.can_cut:
            impossible |= dict.fromkeys(CUTS, "there are no links to cut")
        if network.slow_link is None:
            impossible[FaultKind.SLOW_LINK] = "links cannot be slowed down here"
        if not all(disk.can_fill for disk in cluster.disks.values()):
            impossible[FaultKind.FILL_DISK] = "no tmpfs can be mounted here"
        if not cluster.clocks.can_shift:
            impossible[FaultKind.MOVE_CLOCK] = "libfaketime is not installed, or does not work with this Python"
        for kind, reason in impossible.items():
            self._say(f"NOT DONE: {kind.value}: {reason}")
        wanted = self._settings.kinds if self._settings.kinds is not None else frozenset(FaultKind)
        if not self._settings.secure:
            wanted -= CHANGES  # there is nobody who logs in
        return [kind for kind in FaultKind if kind in wanted and kind not in impossible]

    def _fleet_settings(self, cluster: HostedCluster) -> FleetSettings:
        settings = self._settings
        return FleetSettings(
            folder=settings.folder / "clients",
            connections=write_connections(cluster, settings.folder / "clients"),
            partitions=PARTITIONS,
            seed=settings.seed,
            workers=settings.workers,
            pace_s=settings.pace_s,
            environment={TOKEN_VARIABLE: self._token},
        )

    def _say(self, words: str) -> None:
        print(f"{time.monotonic() - self._began:7.1f} s  {words}", flush=True)


def create_topics(cluster: HostedCluster) -> None:
    """The topics that clients write to; returns when every broker knows them. :raises DeployError: it does not."""
    with Admin(**cluster.connection(KLAMM)) as admin:
        try:
            admin.create_topics(
                [NewTopic(name, count, 3, topic_configs=TOPIC_CONFIG) for name, count in ALL_TOPICS.items()]
            )
        except TopicAlreadyExistsError:
            pass  # on a busy machine: the answer was late, and the client asked again

    def known_everywhere() -> bool:
        responses = [cluster.observer.ask_broker(spec) for spec in cluster.first_brokers]
        ends = [response.metadata_end_offset for response in responses if response is not None]
        return len(ends) == len(responses) and len(set(ends)) == 1 and set(ALL_PARTITIONS) <= set(cluster.partitions())

    cluster.wait_until(known_everywhere, timeout_s=30.0, what="the topics to be known everywhere")


def end_offsets(cluster: HostedCluster) -> list[int] | None:
    """The high watermark of every partition, by the history's number; None if a leader does not tell."""

    def ask() -> list[int] | None:
        found: dict[Spot, int] = {}
        for topic in TOPICS:
            description = cluster.observer.topic(topic)
            if description is None:
                return None
            found |= {(topic, number): end for number, end in cluster.observer.high_watermarks(description).items()}
        return [found[spot] for spot in PARTITIONS] if set(PARTITIONS) <= set(found) else None

    try:
        return cluster.wait_until(ask, timeout_s=30.0, what="all high watermarks")
    except DeployError:
        return None


def commit() -> str:
    """The commit of the code that is tried, with a mark if files differ from it."""
    root = Path(__file__).resolve().parents[3]
    command = ["git", "-C", str(root), "describe", "--always", "--dirty", "--abbrev=12"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"


def _dismiss(guard: subprocess.Popen[bytes]) -> None:
    assert guard.stdin is not None  # start_guard makes the pipe
    guard.stdin.close()
    guard.wait()


def python_path() -> str:
    """What PYTHONPATH must hold for the programs of a campaign: this folder's parent, and what it held before."""
    before = os.environ.get("PYTHONPATH", "")
    tests = str(Path(__file__).resolve().parents[2])
    return os.pathsep.join([tests, *(part for part in before.split(os.pathsep) if part and part != tests)])
