"""The faults and the checker of the service campaign."""

import signal
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from klamm.client import Consumer, ConsumerRecord
from klamm.client.reading import partitions_of, read_records

from campaigns.cluster.cluster import ClusterSettings
from campaigns.faults.injector import Injection
from campaigns.faults.nodes import a_broker, hit, kill_all, killed
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime
from campaigns.runner import Campaign
from campaigns.service.program import DEAD_LETTERS, INVOICES, Invoice
from campaigns.service.workload import ServiceWorkload
from campaigns.workload import Checker

_DOWN_SECONDS: Final = (0.5, 4.0)
_PAUSE_SECONDS: Final = (3.0, 10.0)  # some pauses outlast the copy's session


class ServiceChecker(Checker[ServiceWorkload]):
    """Each order must have one invoice or one dead letter, and the service must catch up after each fault."""

    def after_round(self) -> None:
        super().after_round()
        self.workload.await_progress()

    def before_stop(self) -> None:
        invoices = self._read(INVOICES)
        dead_letters = self._read(DEAD_LETTERS)
        kinds = self.workload.kinds
        self.report.counts.update({"orders": len(kinds), "invoices": len(invoices), "dead letters": len(dead_letters)})
        self.report.problems += _wrong_counts(kinds, invoices, dead_letters)
        self.report.problems += _wrong_order(invoices)

    def _read(self, topic: str) -> list[ConsumerRecord]:
        records: list[ConsumerRecord] = []
        connection = self.cluster.connection("klamm")
        with Consumer(**connection, auto_offset_reset="earliest", isolation_level="read_committed") as consumer:
            partitions = partitions_of(consumer, [topic], ())
            consumer.assign(partitions)
            read_records(consumer, consumer.end_offsets(partitions), records.append)
        return records


def _order_of(invoice: ConsumerRecord) -> int:
    return Invoice.model_validate_json(invoice.value).order


def _wrong_counts(
    kinds: Sequence[str], invoices: Sequence[ConsumerRecord], dead_letters: Sequence[ConsumerRecord]
) -> Iterator[str]:
    invoice_counts = Counter(_order_of(invoice) for invoice in invoices)
    dead_letter_counts = Counter(int(dict(dead_letter.headers)["id"] or b"") for dead_letter in dead_letters)
    for order, kind in enumerate(kinds):
        expected = (0, 1) if kind in ("hopeless", "unreadable") else (1, 0)
        if (invoice_counts[order], dead_letter_counts[order]) != expected:
            counts = f"{invoice_counts[order]} invoices and {dead_letter_counts[order]} dead letters"
            yield f"order {order} ({kind}) has {counts}"


def _wrong_order(invoices: Sequence[ConsumerRecord]) -> Iterator[str]:
    orders_by_key = defaultdict(list)
    for invoice in invoices:
        orders_by_key[invoice.key].append(_order_of(invoice))
    for key, orders in orders_by_key.items():
        if orders != sorted(orders):
            yield f"the invoices with the key {key!r} are out of order"


def _choose_copy(fault: Injection[ServiceWorkload]) -> str:
    name = fault.random.choice(sorted(fault.workload.copies))
    copy = fault.workload.copies[name]
    assert copy.running_pid(), f"{copy.name} has failed; see {copy.errors}"
    if not fault.hits:
        fault.begin(copy.name)
    return name


def _kill_copy(fault: Injection[ServiceWorkload]) -> None:
    name = _choose_copy(fault)
    fault.workload.copies[name].kill()
    fault.wait()
    fault.workload.start_copy(name)


def _restart_copy(fault: Injection[ServiceWorkload]) -> None:
    name = _choose_copy(fault)
    fault.workload.stop_copy(name)
    fault.workload.start_copy(name)


def _pause_copy(fault: Injection[ServiceWorkload]) -> None:
    process = fault.workload.copies[_choose_copy(fault)].popen
    process.send_signal(signal.SIGSTOP)
    fault.wait()
    process.send_signal(signal.SIGCONT)


SERVICE: Final = Campaign(
    summary="four copies of a service bill orders exactly once while they and the brokers are killed",
    cluster=ClusterSettings(),
    workload=ServiceWorkload,
    faults=(
        FaultKind("kill-broker", hit(a_broker, killed), _DOWN_SECONDS, weight=3),
        FaultKind("kill-copy", _kill_copy, _DOWN_SECONDS, weight=2),
        FaultKind("kill-broker-and-copy", hit(a_broker, killed, _kill_copy), _DOWN_SECONDS),
        FaultKind("kill-all", kill_all, _DOWN_SECONDS),
        FaultKind("restart-copy", _restart_copy),
        FaultKind("pause-copy", _pause_copy, _PAUSE_SECONDS),
    ),
    schedule=OneAtATime(),
    checker=ServiceChecker,
    minutes=5,
)
