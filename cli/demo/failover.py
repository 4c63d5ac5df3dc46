"""Implements `klamm demo failover`, which kills brokers and controllers under load and then checks every record.

It starts its own cluster on free ports, and writes lines of the standard library's source code with acks=all and
idempotence, while a consumer reads them. The producer is slowed down, so that the load outlasts the faults: a leader
and the active controller are killed, a follower is paused, and a bit is flipped in a leader's log (`faults.py`). At the
end, everything is read back and compared, and the replicas must have identical bytes (`verify.py`, `check.py`).
"""

import gc
import time
from concurrent.futures import FIRST_EXCEPTION, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...client import Admin, NewTopic
from ...deploy.local import LocalCluster
from ...deploy.machine.errors import WaitTimeoutError
from ..terminal.output import print_table, say
from .check import SentRecord
from .faults import FaultOutcome, FaultScript
from .load import AckLedger, LoadConsumer, LoadProducer, read_body
from .verify import Verdict, converged_high_watermarks, verify
from .view import LiveView, PlainView, Snapshot, View

TOPIC: Final = "stdlib"
PARTITIONS: Final = 6
REPLICATION_FACTOR: Final = 3
PACE_SECONDS: Final = 30.0
DRAIN_SECONDS_MAX: Final = 120.0
VIEW_SECONDS: Final = 0.25
BREACHES_SHOWN: Final = 20
BROKER_CONFIG: Final = {"replica.lag.time.max.ms": "1500"}
CONTROLLER_CONFIG: Final = {"broker.session.timeout.ms": "4000"}
"""A paused follower must drop out of the ISR because of its lag and before its session ends. Both take seconds."""


@dataclass(frozen=True, slots=True)
class DemoOutcome:
    """The result of the demo."""

    acked: int
    failures: list[str]
    faults: list[FaultOutcome]
    verdict: Verdict

    @property
    def passed(self) -> bool:
        """True if no check has failed and the producer has sent all records."""
        return not self.verdict.breaches and not self.failures


def run_failover_demo(*, plain: bool, keep: Path | None = None, lines_max: int | None = None) -> int:
    """Runs the demo and prints its progress. Returns 0, or 1 if a check has failed. `keep` is a folder for data and
    logs.
    """
    began = time.monotonic()
    print("Starting 3 controllers and 3 brokers ...", flush=True)
    with LocalCluster(
        data_folder=keep, broker_config=BROKER_CONFIG, controller_config=CONTROLLER_CONFIG, spare=False
    ) as cluster:
        print(f"The cluster is running after {time.monotonic() - began:.1f} s. Bootstrap servers of Klamm clients:")
        print(f"  {cluster.bootstrap_servers}", flush=True)
        body = read_body(lines_max=lines_max)
        outcome = _run(cluster, body, PlainView() if plain else LiveView())
    _report(outcome, time.monotonic() - began)
    return 0 if outcome.passed else 1


def _run(cluster: LocalCluster, body: list[SentRecord], view: View) -> DemoOutcome:
    gc.collect()
    # The records stay in memory to the end; checking them again and again would cost more than sending them.
    gc.freeze()
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics(
            [NewTopic(TOPIC, PARTITIONS, REPLICATION_FACTOR, topic_configs={"retention.ms": "86400000"})]
        )
    ledger = AckLedger(PARTITIONS)
    producer = LoadProducer(body, ledger, pace_seconds=PACE_SECONDS)
    consumer = LoadConsumer(PARTITIONS)
    script = FaultScript(cluster, TOPIC, ledger, announce=view.event)
    load = (cluster, view, body, ledger, producer, consumer)
    with ThreadPoolExecutor(max_workers=3, thread_name_prefix="demo") as pool, view:
        try:
            view.event(f"sending {len(body):,} lines of source code to {PARTITIONS} partitions with acks=all")
            view.event(f"slowed down to at most {producer.rate_max:,.0f} records a second, so that you can watch")
            producing = pool.submit(producer.run, cluster.bootstrap_servers, TOPIC)
            consuming = pool.submit(consumer.run, cluster.bootstrap_servers, TOPIC)
            _watch(*load, until=pool.submit(script.run), others=(producing, consuming))
            view.event("no more faults; sending the remaining lines")
            producer.finish()
            _watch(*load, until=producing, others=(consuming,))
            view.event("everything was sent; waiting until all replicas are equal")
            high_watermarks = converged_high_watermarks(cluster, TOPIC)
            consumer.read_to(high_watermarks)
            _watch(*load, until=consuming, others=())
            view.event("reading everything back")
            verdict = verify(cluster, TOPIC, body, ledger, consumer.seen, high_watermarks, view.event)
        finally:
            for part in (script, producer, consumer):
                part.stop()
    return DemoOutcome(ledger.acked, ledger.failures, script.outcomes, verdict)


def _watch(
    cluster: LocalCluster,
    view: View,
    body: list[SentRecord],
    ledger: AckLedger,
    producer: LoadProducer,
    consumer: LoadConsumer,
    *,
    until: Future[None],
    others: tuple[Future[None], ...],
) -> None:
    """Updates the view until a part has ended. Raises the error of this part, or of any other."""
    deadline = time.monotonic() + DRAIN_SECONDS_MAX + PACE_SECONDS
    while not until.done():
        wait((until, *others), timeout=VIEW_SECONDS, return_when=FIRST_EXCEPTION)
        for part in others:
            if part.done():
                part.result()
        topic = cluster.observer.topic(TOPIC)
        view.show(
            Snapshot(
                total=len(body),
                sent=producer.sent,
                acked=min(ledger.acked, len(body)),  # the last acknowledgements may be counted early
                consumed=consumer.count,
                partitions=tuple(topic.partitions) if topic is not None else (),
                high_watermarks=cluster.observer.high_watermarks(topic) if topic is not None else {},
            )
        )
        if time.monotonic() > deadline:
            raise WaitTimeoutError("the demo did not finish in time, because the cluster hangs")
    until.result()


def _report(outcome: DemoOutcome, seconds: float) -> None:
    rows = []
    for fault in outcome.faults:
        _, longest = fault.longest
        waits = sorted(fault.waits)
        median = waits[len(waits) // 2]
        rows.append((fault.name, f"{longest:.2f} s", f"{median:.2f} s", f"{fault.recovered_seconds:.1f} s"))
    title = "how long the partitions could not be written, and when the cluster had recovered"
    print_table(("fault", "longest", "median", "recovery"), rows, title=title)
    verdict = outcome.verdict
    for failure in outcome.failures[:BREACHES_SHOWN]:
        print(f"failed in the producer: {failure}")
    for breach in verdict.breaches[:BREACHES_SHOWN]:
        print(f"ERROR {breach}")
    say(
        f"{outcome.acked:,} records acked, {verdict.records:,} stored, {verdict.replicas} replicas with "
        f"{verdict.replica_bytes:,} bytes compared, in {seconds:.0f} s"
    )
    if outcome.passed:
        say("Every acknowledged record is there once, at its offset and in order per key. All replicas are identical.")
    else:
        print(f"FAILED: {len(verdict.breaches)} errors found, {len(outcome.failures)} records failed in the producer.")
