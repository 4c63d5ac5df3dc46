"""The checks of the other campaigns, and those that only a long run needs."""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from klamm.broker.log.folder.set_aside import DESCRIPTION, SetAsideReason
from klamm.client import Admin, Producer, TopicPartition
from klamm.deploy.machine.errors import WaitTimeoutError

from campaigns.clients.checker import HistoryChecker
from campaigns.clients.program import KLAMM
from campaigns.history.checker import Verdict
from campaigns.queues.campaign import QueueChecker
from campaigns.registry.campaign import RegistryChecker
from campaigns.soak import leaks, tables
from campaigns.soak.churn import PREFIX, RETAINED, RETAINED_PARTITIONS, RETENTION_BYTES, SEGMENT_BYTES
from campaigns.soak.sampler import MEMORY
from campaigns.soak.workload import READER_GROUPS, SoakWorkload
from campaigns.workload import say

NEVER_RESTARTED: Final = ("broker-1", "controller-1", "registry-0")
RESTART_BROKER: Final = "restart-broker"
_WAIT_S_MAX: Final = 90.0


class SoakChecker(HistoryChecker):
    """Retention must run, groups must commit all they have read, and nothing that a process holds may grow."""

    workload: SoakWorkload

    def after_round(self) -> None:
        super().after_round()
        workload, counts = self.workload, self.report.counts
        workload.churn.raise_failure()
        workload.registry.await_writes()
        lives = {name: workload.sampler.watched[name].lives for name in NEVER_RESTARTED}
        sizes = [f"{name} {each[-1].series[MEMORY][-1][1] / 1e6:.1f} MB" for name, each in lives.items() if each]
        rounds = workload.churn.rounds
        say(
            f"{rounds['completed']} of {rounds.total()} rounds of churn, {len(workload.queue.jobs)} jobs, "
            f"{counts['acknowledged']} changes of schemas; {', '.join(sizes)}"
        )

    def before_stop(self) -> None:
        churn = self.workload.churn
        self.report.counts.update({f"churn {outcome}": count for outcome, count in churn.rounds.items()})
        if churn.rounds["completed"] <= churn.rounds.total() / 2:
            self.report.problems.append(f"most rounds of churn have failed: {dict(churn.rounds)}")
        self._await_none(self._uncommitted(), "every group to commit the end of the log")
        self._await_none(self._oversized_replicas, "retention to delete expired segments")
        self._await_none(self._folders_of_deleted_topics, "the folders of deleted topics to go")
        churn.raise_failure()
        churn.close()
        with Admin(**self.cluster.connection(KLAMM)) as admin:
            admin.delete_topics([RETAINED])  # the check of the history refuses offsets of topics that it does not know
        QueueChecker(self.workload.queue).before_stop()
        RegistryChecker(self.workload.registry).before_stop()
        super().before_stop()

    def judge(self, verdict: Verdict) -> None:
        super().judge(verdict)
        sent, report = verdict.statistics.sent, self.report
        if sent["ok"] < sent.total() and set(verdict.statistics.faults) <= {RESTART_BROKER}:
            report.problems.append(f"{sent.total() - sent['ok']} records were not acknowledged during clean restarts")
        self._judge_trends()
        self._judge_growth()
        watched = self.workload.sampler.watched
        after_s = leaks.warm_up_s(report.fault_seconds)
        report.tables.append(tables.as_text({name: watched[name].tables for name in NEVER_RESTARTED}, after_s))
        for table in tables.LIMITS if report.fault_seconds >= leaks.FILLED_RUN_S else ():
            if not any(tables.is_filled(table, watched[name].tables.get(table, ())) for name in NEVER_RESTARTED):
                report.problems.append(f"the run has not filled {table}")

    def _judge_trends(self) -> None:
        report, watched = self.report, self.workload.sampler.watched
        lives = {name: [life.series for life in process.lives] for name, process in watched.items()}
        findings = leaks.find_leaks(lives, report.fault_seconds)
        judged = [each for each in findings if each.trend is not None]
        report.tables.append("\n".join([leaks.HEADING, *(each.row() for each in judged)]))
        if len(judged) < len(findings):
            say(f"NOT TESTED: {len(findings) - len(judged)} of {len(findings)} series are too short to show a leak")
        for leak in (each for each in judged if each.rises):
            if report.fault_seconds >= leaks.FILLED_RUN_S or leak.metric not in leaks.OF_MEMORY:
                tasks = f"; its tasks are {watched[leak.process].kinds}" if leak.metric == "tasks" else ""
                report.problems.append(f"{leak.process} leaks {leak.metric}{tasks}")

    def _judge_growth(self) -> None:
        report = self.report
        span_s, is_long = leaks.last_span_s(report.fault_seconds), report.fault_seconds >= leaks.FILLED_RUN_S
        if not is_long:
            say(f"NOT TESTED: memory is judged only in runs of {leaks.FILLED_RUN_S / 60:g} minutes or more")
        rows = [f"resident memory in the last {span_s / 60:.0f} minutes"]
        for name in NEVER_RESTARTED:
            lives = self.workload.sampler.watched[name].lives
            assert len(lives) <= 1, f"{name} has ended, although no fault has hit it"
            if lives:
                first, last = leaks.levels(lives[0].series[MEMORY], span_s)
                rows.append(f"  {name:24}{first / 1e6:8.1f} MB to {last / 1e6:.1f} MB, {last / first - 1:+.1%}")
                if is_long and last > first * (1 + leaks.GROWTH_MAX):
                    report.problems.append(f"the memory of {name} has grown by {last / first - 1:.1%} in the last hour")
        report.tables.append("\n".join(rows))

    def _await_none(self, find: Callable[[], list[str]], what: str) -> None:
        try:
            self.cluster.wait_until(lambda: not find(), timeout_s=_WAIT_S_MAX, what=what)
        except WaitTimeoutError as error:
            self.report.problems.append(f"{error}: {'; '.join(find())}")

    def _uncommitted(self) -> Callable[[], list[str]]:
        """Ends each partition with a plain record, because a consumer need not commit the marker of a transaction."""
        connection = self.cluster.connection(KLAMM)
        with Producer(**connection) as producer:
            sent = [producer.send(RETAINED, b"end", partition=number) for number in range(RETAINED_PARTITIONS)]
            ends = {TopicPartition(RETAINED, n): each.get(_WAIT_S_MAX).offset + 1 for n, each in enumerate(sent)}

        def find() -> list[str]:
            with Admin(**connection) as admin:
                found = {group: admin.list_consumer_group_offsets(group) for group in READER_GROUPS}
            offsets = {group: {key: each.offset for key, each in of.items()} for group, of in found.items()}
            return [f"{group} has committed {of}, not {ends}" for group, of in offsets.items() if of != ends]

        return find

    def _folders(self, pattern: str) -> list[Path]:
        return [path for spec in self.cluster.layout.brokers for path in spec.data_folder.glob(pattern)]

    def _oversized_replicas(self) -> list[str]:
        found = []
        for folder in self._folders(f"{RETAINED}-?"):
            with suppress(FileNotFoundError):  # a segment was deleted just now
                size = sum(path.stat().st_size for path in folder.glob("*.log"))
                if size > RETENTION_BYTES + 2 * SEGMENT_BYTES:
                    found.append(f"{folder} has {size} bytes")
        return found

    def _folders_of_deleted_topics(self) -> list[str]:
        """Copies of records that a replica had to give up are kept on purpose, within log.set.aside.bytes."""

        def is_copy(folder: Path) -> bool:
            path = folder / DESCRIPTION
            return path.exists() and json.loads(path.read_text())["reason"] != SetAsideReason.STRAY

        return [str(folder) for folder in self._folders(f"{PREFIX}[0-9]*") if not is_copy(folder)]
