"""The listeners reach records only through `access/`. An import contract cannot see this: they need no import."""

import ast
from pathlib import Path

import pytest
from klamm import broker
from klamm.broker.security.client_quotas import ClientQuotas

pytestmark = pytest.mark.job("slow")

BROKER = Path(broker.__file__).parent
FORBIDDEN = frozenset({"appender", "reader", "Appender", "Reader"})
OF_QUOTAS = frozenset(dir(ClientQuotas)) - {"are_set", "pause_for_connection"}
"""A listener may use those two itself, because neither counts a request."""


def ways_around(source: str) -> list[str]:
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.alias) and node.name in FORBIDDEN:
            found.append(node.name)
        elif isinstance(node, ast.Attribute):
            is_quota = ast.unparse(node.value).endswith("quotas") and node.attr in OF_QUOTAS
            if node.attr in FORBIDDEN or is_quota:
                found.append(ast.unparse(node))
    return found


@pytest.mark.parametrize("listener", ["kafka", "rpc"])
def test_a_listener_appends_reads_and_counts_quotas_only_through_access(listener: str) -> None:
    files = list((BROKER / listener).rglob("*.py"))
    assert files
    assert [(file.name, each) for file in files for each in ways_around(file.read_text())] == []


@pytest.mark.parametrize(
    "source",
    [
        "context.broker.replica_manager.appender.append(batches, 1, 0)",
        "reader = self._replica_manager.reader",
        "from ..replication.fetch import Reader",
        "broker.quotas.take_fetch_turn(user, client_id, 1)",
    ],
)
def test_a_way_around_is_noticed(source: str) -> None:
    assert ways_around(source)
