"""Starts and finishes the common workload, and collects everything that its clients did in one history."""

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from typing import Final

from klamm.client import Admin, NewTopic
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.proto.errors import TopicAlreadyExistsError

from campaigns.clients.client import PartitionKey
from campaigns.clients.copiers import topics as copier_topics
from campaigns.clients.copiers.work import CopyWork
from campaigns.clients.coverage import Coverage
from campaigns.clients.program import KLAMM, LIBRARIES
from campaigns.clients.programs import ClientPrograms, CommonSettings
from campaigns.clients.users import COPIER, create_users, write_connections
from campaigns.cluster.cluster import MIN_ISR, Cluster, ClusterSettings
from campaigns.faults.injector import Injection
from campaigns.faults.plan import FaultKind
from campaigns.history.history import Fault, HistoryWriter, Operation
from campaigns.workload import Options, Report, Workload, say

TOPICS: Final[Mapping[str, int]] = {"orders": 4, "payments": 3, "visits": 2}
"""The topics of the clients without transactions, and their numbers of partitions."""
ALL_TOPICS: Final[Mapping[str, int]] = {**TOPICS, **copier_topics.TOPICS}
ALL_PARTITIONS: Final = tuple((topic, number) for topic, count in ALL_TOPICS.items() for number in range(count))
"""The history names a partition by its index in this tuple."""
PARTITIONS: Final = tuple(key for key in ALL_PARTITIONS if key[0] in TOPICS)

CLUSTER: Final = ClusterSettings(
    broker_config={
        "auto.create.topics.enable": "false",
        "replica.lag.time.max.ms": "4000",
        # Otherwise a clock that was moved forward would expire records, and they would look lost.
        "log.retention.ms": "-1",
        # The coordinators' topics are compacted during the run, on each broker at another time.
        "offsets.topic.num.partitions": "4",
        "offsets.topic.segment.bytes": "8192",
        "transaction.state.log.num.partitions": "4",
        "transaction.state.log.segment.bytes": "8192",
        "log.cleaner.min.cleanable.ratio": "0.1",
        "log.cleaner.backoff.ms": "1000",
    }
)


class ClientWorkload(Workload):
    """One program for each client library, and the copiers."""

    segment_bytes = 1 << 20  # small, so that segments roll and old ones are read
    topic_settings: Mapping[str, str] = {}
    copied_per_second = 20  # low, because the copiers write six times as many records, in small transactions
    environment: Mapping[str, str] = {}  # additional variables for the programs

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.history_path = options.folder / "history.jsonl"
        self.history = HistoryWriter(self.history_path, {"seed": str(options.seed), "secure": str(options.secure)})
        self.groups: set[str] = set()
        """The groups that have tried to commit offsets. `finish` fills it."""
        self._create_topics()
        create_users(cluster, TOPICS)
        settings = CommonSettings(
            folder=options.folder / "clients",
            connections=write_connections(cluster, options.folder / "clients"),
            partitions=PARTITIONS,
            seed=options.seed,
            workers=options.workers,
            pace_s=options.pace_s,
            environment={**cluster.client_environment, **self.environment},
        )
        self.programs = ClientPrograms(cluster.network, settings)
        folder = options.folder / "copiers"
        settings = replace(settings, folder=folder, connections=write_connections(cluster, folder, COPIER))
        numbers = {key: number for number, key in enumerate(ALL_PARTITIONS)}
        self.copying = CopyWork(cluster, settings, numbers, self.copied_per_second)

    def start(self) -> None:
        self.programs.start()
        if reason := self.copying.start():
            say(f"NOT TESTED: transactions with Kafka's Java client: {reason}")

    def note_fault(self, fault: Fault) -> None:
        self.history.append(fault)

    def finish(self) -> None:
        with ThreadPoolExecutor(1) as pool:
            copiers = pool.submit(self.copying.finish)
            try:
                self.report.problems += self.programs.stop()
                self._read_everything()
            except KeyboardInterrupt:
                self.cluster.abort()
                raise
        problems, unfinished = copiers.result()
        self.report.problems += problems
        self.history.append(unfinished)
        coverage = Coverage(LIBRARIES, self.copying.copiers.groups)
        for entry in chain(self.programs.operations(), self.copying.entries(self.programs.new_process)):
            self.history.append(entry)
            if isinstance(entry, Operation):
                coverage.note(entry)
                if entry.kind == "commit" and entry.group is not None:
                    self.groups.add(entry.group)
        self.report.problems += coverage.gaps()

    def close(self) -> None:
        self.copying.close()
        self.programs.close()
        self.history.close()

    def _create_topics(self) -> None:
        cluster = self.cluster
        config = {"min.insync.replicas": str(MIN_ISR), "retention.ms": "-1", "segment.bytes": str(self.segment_bytes)}
        config |= self.topic_settings
        # On a busy machine the response can be late, and the client's second request then finds the topics.
        with Admin(**cluster.connection(KLAMM)) as admin, suppress(TopicAlreadyExistsError):
            admin.create_topics([NewTopic(name, count, 3, topic_configs=config) for name, count in ALL_TOPICS.items()])

        def are_known_everywhere() -> bool:
            responses = [cluster.observer.ask_broker(spec) for spec in cluster.first_brokers]
            ends = [response.metadata_end_offset for response in responses if response is not None]
            is_same = len(ends) == len(responses) and len(set(ends)) == 1
            return is_same and set(ALL_PARTITIONS) <= set(cluster.partitions())

        cluster.wait_until(are_known_everywhere, timeout_s=30.0, what="all brokers to know the topics")

    def _read_everything(self) -> None:
        ends: dict[PartitionKey, int] = {}
        try:
            for topic in TOPICS:
                ends |= {(topic, number): end for number, end in self.cluster.high_watermarks(topic).items()}
        except WaitTimeoutError as error:
            self.report.problems.append(f"liveness: {error}")
            return
        say(f"each library reads all {sum(ends.values())} records")
        self.report.problems += self.programs.read_all([ends[key] for key in PARTITIONS])


def _kill_client(fault: Injection[ClientWorkload]) -> None:
    fault.begin(fault.workload.programs.kill_one(fault.random))
    fault.workload.copying.copiers.replace_one(fault.random, fault.begin, fault.testbed.ending)


KILL_CLIENT: Final = FaultKind("kill-client", _kill_client, weight=2)
"""Kills one client program and one copier, and starts new ones."""
