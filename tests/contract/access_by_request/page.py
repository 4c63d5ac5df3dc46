"""The tables of docs/contributing/access-by-request.md, and what Apache Kafka answered to the same requests."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from contract.access_by_request.kafka_requests import KAFKA_REQUESTS
from contract.access_by_request.over_grpc import CALLS
from contract.access_by_request.row import (
    ABSENT,
    ALL_PERMISSIONS,
    NO_LOGIN,
    NO_PERMISSION,
    WRONG_PASSWORD,
    Outcomes,
    Row,
    without,
)
from harness.repository import ROOT

PAGE: Final = ROOT / "docs" / "contributing" / "access-by-request.md"
OF_KAFKA: Final = PAGE.with_suffix(".json")
"""The outcomes of Apache Kafka, because not every machine that runs the tests has Java."""

_PART: Final = re.compile(r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)

REASONS: Final[Mapping[str, str]] = {
    "fetch-as-a-replica": "Klamm's brokers copy records over gRPC instead",
    "push_telemetry": "the broker subscribes to no metrics, and the empty subscription has the id 0",
    "share_group_describe": "the response names subscribed topics; Kafka checks only those that are assigned already",
}
"""Why Klamm answers a request in another way than Apache Kafka, by the name of the row."""


class Difference(NamedTuple):
    """One client gets another answer from Apache Kafka."""

    row: Row
    state: str
    of_klamm: str
    of_kafka: str


def differences(of_klamm: Outcomes, of_kafka: Outcomes) -> list[Difference]:
    """In the order of the requests."""
    return [
        Difference(row, state, of_klamm[row.name][state], of_kafka[row.name][state])
        for row in KAFKA_REQUESTS
        for state in row.states
        if of_klamm[row.name][state] != of_kafka[row.name][state]
    ]


def recorded() -> Outcomes:
    """What Apache Kafka answered when the page was last written."""
    outcomes: Outcomes = json.loads(OF_KAFKA.read_text(encoding="utf-8"))["outcomes"]
    return outcomes


def record(version: str, of_kafka: Outcomes) -> None:
    """Keeps the outcomes of Apache Kafka, in a fixed order."""
    ordered = {row.name: {state: of_kafka[row.name][state] for state in row.states} for row in KAFKA_REQUESTS}
    text = json.dumps({"version": version, "outcomes": ordered}, indent=1)
    OF_KAFKA.write_text(text + "\n", encoding="utf-8")


def page(text: str, over_kafka: Outcomes, over_grpc: Outcomes, of_kafka: Outcomes) -> str:
    """Returns the page with its tables generated again.

    :raises ValueError: there is a difference from Apache Kafka without a reason, or a reason without a difference
    """
    different = differences(over_kafka, of_kafka)
    if {each.row.name for each in different} != REASONS.keys():
        raise ValueError(f"fix, or explain in REASONS, what differs from Apache Kafka: {different}")
    parts = {
        "kafka": _table("API", KAFKA_REQUESTS, over_kafka),
        "grpc": _table("method", CALLS, over_grpc),
        "several": _several((*KAFKA_REQUESTS, *CALLS), {**over_kafka, **over_grpc}),
        "telling": _telling((*KAFKA_REQUESTS, *CALLS), {**over_kafka, **over_grpc}),
        "differences": _differences(different),
    }
    return _PART.sub(lambda part: part[1] + parts[part[2]] + part[3], text)


def _lines(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "".join(f"| {' | '.join(cells)} |\n" for cells in lines)


def _title(row: Row) -> str:
    title = "".join(word[0].upper() + word[1:] for word in row.api.split("_"))
    return f"{title}, {row.case}" if row.case else title


def _table(kind: str, rows: Sequence[Row], outcomes: Outcomes) -> str:
    def cells(row: Row) -> Iterator[str]:
        found = outcomes[row.name]
        yield _title(row)
        yield ", ".join(map(str, row.permissions)) or "none"
        yield from (found[state] for state in (NO_LOGIN, WRONG_PASSWORD, NO_PERMISSION))
        yield found[ALL_PERMISSIONS if row.permissions else NO_PERMISSION]

    header = (kind, "permissions", NO_LOGIN, WRONG_PASSWORD, NO_PERMISSION, ALL_PERMISSIONS)
    return _lines(header, (list(cells(row)) for row in rows))


def _several(rows: Sequence[Row], outcomes: Outcomes) -> str:
    lines = (
        (_title(row), str(permission), outcomes[row.name][without(permission)])
        for row in rows
        if len(row.permissions) > 1
        for permission in row.permissions
    )
    header = ("request", "the missing permission", "response")
    return _lines(header, dict.fromkeys(lines))  # some are the same over gRPC


def _telling(rows: Sequence[Row], outcomes: Outcomes) -> str:
    """The requests whose refusal tells whether something exists."""
    return _lines(
        ("request", "it exists", "it does not exist"),
        (
            (_title(row), outcomes[row.name][NO_PERMISSION], outcomes[row.name][ABSENT])
            for row in rows
            if row.permissions and outcomes[row.name][NO_PERMISSION] != outcomes[row.name][ABSENT]
        ),
    )


def _differences(found: Sequence[Difference]) -> str:
    return _lines(
        ("request", "client", "Klamm", "Apache Kafka", "reason"),
        ((_title(row), state, ours, theirs, REASONS[row.name]) for row, state, ours, theirs in found),
    )
