"""Runs all rules on the requests of a test, and returns its warnings."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from ...faults.seen_request import SeenRequest
from ...proto.client_warnings.catalog import ClientWarning, WarningKind, warning_about
from ...proto.client_warnings.libraries import without_serial_number
from . import commits, consumers, pipelines, producers, transactions
from .history import Circumstances, History

_AS_BROKERS_SAY: Final = (
    WarningKind.ABORTED_RECORDS_READ,
    WarningKind.EXPIRED_LOCKS,
    WarningKind.UNEVEN_MERGE,
    WarningKind.SINGLE_REPLICA,
    WarningKind.OLD_CLIENT,
)
"""For these kinds of warning, the requests add nothing to what every broker finds by itself."""


def _found_by_brokers(history: History) -> Iterator[ClientWarning]:
    for kind, client, library, facts in history.circumstances.findings:
        if kind in _AS_BROKERS_SAY or (kind is WarningKind.MISTYPED_TOPIC and not _is_in_use(history, client, facts)):
            yield warning_about(kind, client, library, **facts)


def _is_in_use(history: History, client: str, facts: dict[str, object]) -> bool:
    """Returns True if a similar name is not a typing error: its records are read, or the client uses both topics."""
    used: set[tuple[str, object]] = set()
    for part in history.parts("Fetch", "Produce"):
        if part.seen.topic == facts["topic"] and part.request.api == "Fetch" and part.end > 0:
            return True
        if without_serial_number(part.client) == client:
            used.add((part.request.api, part.seen.topic))
    return any({(api, facts["topic"]), (api, facts["other_topic"])} <= used for api in ("Fetch", "Produce"))


_RULES: Final[Sequence[Callable[[History], Iterator[ClientWarning]]]] = (
    _found_by_brokers,
    producers.refused_records,
    producers.duplicate_records,
    producers.weak_acks,
    producers.key_in_two_partitions,
    producers.producer_per_record,
    transactions.incomplete_transaction,
    transactions.open_transaction,
    consumers.records_skipped,
    consumers.reset_after_refused_offset_fetch,
    consumers.unused_commits,
    consumers.no_leave_group,
    pipelines.commit_before_delivery,
    pipelines.output_outside_transaction,
    commits.commit_of_last_offset,
    commits.commit_beyond_fetched,
    commits.commit_per_record,
)


def find_warnings(requests: Sequence[SeenRequest], circumstances: Circumstances | None = None) -> list[ClientWarning]:
    """Returns one warning for each kind, client, topic and group. `requests` are in the order in which they began."""
    history = History(
        [request for request in requests if not request.is_for_registry], circumstances or Circumstances()
    )
    warnings: dict[object, ClientWarning] = {}
    for rule in _RULES:
        for warning in rule(history):
            warnings.setdefault(
                (warning.kind, without_serial_number(warning.client), warning.topic, warning.group), warning
            )
    return list(warnings.values())
