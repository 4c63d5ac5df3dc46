"""Checks a history, and returns a verdict. Pure.

The rules are those of Jepsen's kafka workload, plus our own for order, replicas, commits and transactions.
`findings.py` lists them, and each is implemented in the file named after its subject. If a rule cannot be checked, for
example because nobody read everything at the end, the verdict says so and is not ok.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from campaigns.history.access import Access
from campaigns.history.commits import Commits
from campaigns.history.compacted import CompactedLogs
from campaigns.history.consumers import Consumers
from campaigns.history.copying import CopiesRead, Transaction, TransactionsLeft
from campaigns.history.endings import endings_by_fault
from campaigns.history.findings import Anomaly, AnomalyName, Findings
from campaigns.history.history import CompactedLog, Entry, Fault, Operation, ReplicaLog, Revocation, faults_of
from campaigns.history.lag import Lag
from campaigns.history.records import Records
from campaigns.history.replicas import Replicas
from campaigns.history.statistics import Recording, Statistics
from campaigns.history.transactions import Transactions

KEPT_OF_EACH_NAME = 100


@dataclass(frozen=True, slots=True)
class Verdict:
    anomalies: tuple[Anomaly, ...]  # the first ones of each name
    counts: Counter[AnomalyName]  # all of them
    unchecked: tuple[str, ...]  # what could not be checked
    statistics: Statistics

    @property
    def ok(self) -> bool:
        """No anomaly, and everything was judged."""
        return not self.anomalies and not self.unchecked


def check(history: Iterable[Entry], *, kept_of_each_name: int = KEPT_OF_EACH_NAME) -> Verdict:
    """Reads the history once.

    :raises HistoryError: the recorder broke a rule of `history.py`, so that nothing can be said.
    """
    return _Check(kept_of_each_name).run(history)


class _Check:
    def __init__(self, kept_of_each_name: int) -> None:
        self._findings = Findings(kept_of_each_name)
        self._records = Records(self._findings)
        self._commits = Commits(self._findings)
        self._lag = Lag()
        self._consumers = Consumers(self._findings, self._commits, self._lag)
        self._replicas = Replicas(self._findings)
        self._compacted = CompactedLogs(self._findings)
        self._transactions = Transactions(self._findings)
        self._access = Access(self._findings)
        self._recording = Recording()
        self._faults: list[Fault] = []
        self._final_poll = False

    def run(self, history: Iterable[Entry]) -> Verdict:
        for number, entry in enumerate(history):
            match entry:
                case Operation():
                    self._see(number, entry)
                case Fault():
                    self._faults.append(entry)
                case Revocation():
                    self._access.see(number, entry)
                case ReplicaLog():
                    self._replicas.see(number, entry)
                case CompactedLog():
                    self._compacted.see(number, entry)
                case Transaction() | CopiesRead() | TransactionsLeft():
                    self._transactions.see(number, entry)
        return self._conclude()

    def _see(self, number: int, operation: Operation) -> None:
        self._recording.see(number, operation)
        match operation.kind:
            case "send":
                self._records.see_send(number, operation)
                self._access.see_send(number, operation)
            case "poll" | "final-poll":
                self._records.see_poll(number, operation)
                self._final_poll = self._final_poll or operation.kind == "final-poll"
            case "commit" | "committed" | "final-committed":
                self._commits.see(number, operation)
                if operation.kind == "final-committed":
                    self._compacted.see_reported(number, operation)
                    self._transactions.see_committed(number, operation)
        self._consumers.see(number, operation)

    def _conclude(self) -> Verdict:
        records = self._records
        covered = self._consumers.conclude()
        polled = records.polled_by_partition()
        self._consumers.find_skips(polled)
        records.conclude(covered, all_was_read=self._final_poll)
        self._access.conclude(records.was_polled)
        self._commits.conclude(polled)
        self._replicas.conclude({partition: sorted(rows) for partition, rows in records.at.items()})
        self._compacted.conclude()
        unchecked = self._transactions.conclude()
        acked_ns = records.acked_ns_by_partition()
        faults = faults_of(self._faults)
        statistics = self._recording.conclude(acked_ns, faults)
        statistics.endings = endings_by_fault(self._transactions.all(), faults)
        statistics.unseen = records.unseen
        statistics.revocations, statistics.refused = self._access.revocations, self._access.refused
        statistics.worst_lag = self._lag.conclude(records.acks())
        findings = self._findings
        return Verdict(tuple(findings.kept), findings.counts, (*self._unchecked(set(acked_ns)), *unchecked), statistics)

    def _unchecked(self, acked: set[int]) -> tuple[str, ...]:
        unchecked = []
        if acked and not self._final_poll:
            unchecked.append("nobody read everything at the end: acked values that nobody saw are not judged")
        alone = sorted(acked - self._replicas.partitions)
        if alone:
            unchecked.append(f"replicas were not compared of partitions {', '.join(map(str, alone))}")
        return (*unchecked, *self._compacted.unchecked)
