"""The checker of the common workload. It completes the history with the cluster's final state, and then checks it."""

import time
from collections.abc import Iterator
from typing import Final

from klamm.client import Consumer
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.proto.errors import KafkaError

from campaigns.clients.client import PartitionKey
from campaigns.clients.coverage import missing_endings, missing_refusals
from campaigns.clients.disks import DamagedReplicaError, read_compacted_logs, read_replicas
from campaigns.clients.program import KLAMM
from campaigns.clients.workload import ALL_PARTITIONS, KILL_CLIENT, ClientWorkload
from campaigns.history.checker import Verdict, check
from campaigns.history.endings import ALL
from campaigns.history.findings import MEANINGS
from campaigns.history.history import Entry, HistoryFile, Operation, Outcome, Position
from campaigns.history.summary import as_text
from campaigns.workload import Checker, say

OFFSETS_TOPIC: Final = "__consumer_offsets"
TRANSACTIONS_TOPIC: Final = "__transaction_state"
_RESPONSE_MS_MAX: Final = 30_000
_EXAMPLES_MAX: Final = 5
_NAMES: Final = [f"{topic}-{number}" for topic, number in ALL_PARTITIONS]


class HistoryChecker(Checker[ClientWorkload]):
    """Adds the groups' final offsets and the replicas on disk to the history, and reports its anomalies."""

    def __init__(self, workload: ClientWorkload) -> None:
        super().__init__(workload)
        self._replicas: dict[PartitionKey, list[int]] = {}
        self._high_watermarks: dict[str, dict[int, int]] = {}  # of the internal topics, by partition

    def before_stop(self) -> None:
        # The coordinators are asked first, so that everything they report lies below the high watermarks.
        process = self.workload.programs.new_process()
        for group in sorted(self.workload.groups):
            operation = self._final_offsets(group, process)
            self.workload.history.append(operation)
            if operation.outcome != "ok":
                self.report.problems.append(f"liveness: offsets of group {group}: {operation.error}")
        for topic in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
            try:
                self._high_watermarks[topic] = self.cluster.high_watermarks(topic)
            except WaitTimeoutError as error:
                self.report.problems.append(f"liveness: {error}")
        self._replicas = {key: list(partition.replicas) for key, partition in self.cluster.partitions().items()}

    def after_stop(self) -> None:
        say("checking the history")
        try:
            for entry in self._replicas_on_disk():
                self.workload.history.append(entry)
        except DamagedReplicaError as error:
            self.report.problems.append(f"damaged replica: {error}")
        self.judge(check(HistoryFile(self.workload.history_path)))

    def judge(self, verdict: Verdict) -> None:
        """Reports the anomalies, and also what the run has failed to test."""
        report, statistics = self.report, verdict.statistics
        report.tables.append(as_text(statistics, _NAMES))
        report.problems += _anomalies(verdict)
        report.problems += [f"not checked: {text}" for text in verdict.unchecked]
        kills_clients = KILL_CLIENT.name in statistics.faults
        endings = statistics.endings.get(ALL, {})
        report.problems += missing_endings(endings, report.fault_seconds, kills_clients=kills_clients)
        report.problems += missing_refusals(statistics.revocations, statistics.refused, report.fault_seconds)

    def _final_offsets(self, group: str, process: int) -> Operation:
        began_ns, positions, error = time.monotonic_ns(), [], None
        try:
            with Consumer(**self.cluster.connection(KLAMM), group_id=group, enable_auto_commit=False) as consumer:
                for number, key in enumerate(ALL_PARTITIONS):
                    offset = consumer.committed(key, timeout_ms=_RESPONSE_MS_MAX)
                    assert offset is None or isinstance(offset, int)  # metadata was not requested
                    positions.append(Position(number, offset))
        except KafkaError as failure:
            positions, error = [], f"{type(failure).__name__}: {failure}"
        outcome: Outcome = "ok" if error is None else "failed"
        times = (began_ns, time.monotonic_ns())
        return Operation(
            process, KLAMM, "final-committed", *times, outcome, positions=tuple(positions), group=group, error=error
        )

    def _replicas_on_disk(self) -> Iterator[Entry]:
        if any(key not in self._replicas for key in ALL_PARTITIONS):
            self.report.problems.append("liveness: no broker said where the replicas are")
            return
        folders = {spec.node_id: spec.data_folder for spec in self.cluster.layout.brokers}
        yield from read_replicas(folders, ALL_PARTITIONS, self._replicas)
        for topic, high_watermarks in self._high_watermarks.items():
            replicas = {number: self._replicas[topic, number] for number in high_watermarks}
            numbers = {key: number for number, key in enumerate(ALL_PARTITIONS)} if topic == OFFSETS_TOPIC else None
            yield from read_compacted_logs(folders, topic, replicas, high_watermarks, numbers)


def _anomalies(verdict: Verdict) -> Iterator[str]:
    """Yields one problem for each kind of anomaly, with examples. Entry n of the history is in its line n + 2."""
    for name, count in sorted(verdict.counts.items()):
        lines = [f"{name.value}, {count} times: {MEANINGS[name]}"]
        for anomaly in [each for each in verdict.anomalies if each.name is name][:_EXAMPLES_MAX]:
            where = "" if anomaly.partition is None else f"{_NAMES[anomaly.partition]}: "
            places = ", ".join(str(entry + 2) for entry in anomaly.entries[:10])
            lines.append(f"{where}{anomaly.description} (history.jsonl, lines {places})")
        yield "\n  ".join(lines)
