"""The index of the special cases for client libraries fits the code, the tests, and the switches in client_cases.py."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
from harness.marked_tests import marked_tests
from klamm.broker.kafka.client_library import CLIENT_CASES, ClientCase, Evidence

from campaigns.holes.catalog import Hole
from campaigns.holes.client_cases import CLIENT_HOLES, SWITCHES

ROOT = Path(__file__).parents[3]
INDEX = "broker/kafka/client_library.py"
MARKER = re.compile(r"# client case: (\S+)")
LIBRARIES = re.compile(r"librdkafka|kafka-python|aiokafka|franz-go|sarama|kafkajs|kafka-go", re.IGNORECASE)
ONLY_EXPLAIN = {
    "broker/faults/injection.py",
    INDEX,
    "broker/kafka/route.py",
    "broker/kafka/stalled_producers.py",
    "broker/log/errors.py",
    "broker/replication/batches/batch_preparation.py",
    "broker/replication/refused_batches.py",
    "broker/replication/streams/lost_leaders.py",
}
"""These files name a library, but decide on no case themselves."""


@cache
def sources(*folders: str) -> dict[str, str]:
    paths = (path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


def test_each_row_has_one_marker_in_its_file_and_each_marker_a_row() -> None:
    code = sources("base", "broker", "cluster", "controller", "faults", "node", "proto", "transport")
    marked = [(name, file) for file, source in code.items() for name in MARKER.findall(source)]
    assert sorted(marked) == sorted((case.name, case.file) for case in CLIENT_CASES)
    assert sorted(SWITCHES) == sorted(name for name, _ in marked)


def test_no_file_of_the_broker_cares_for_a_library_without_a_row() -> None:
    asks_for_name = re.compile(r"ClientLibrary\.(?!OTHER)")
    found = {file for file, text in sources("broker").items() if LIBRARIES.search(text) or asks_for_name.search(text)}
    assert found - {case.file for case in CLIENT_CASES} == ONLY_EXPLAIN


@pytest.mark.parametrize("case", CLIENT_CASES, ids=lambda case: case.name)
def test_its_test_exists_and_is_a_contract_test_if_the_library_runs(case: ClientCase) -> None:
    (test,) = marked_tests("hole")[case.name]
    assert case.evidence is Evidence.REPLAY or test.startswith("tests/contract/")


@pytest.mark.parametrize("hole", CLIENT_HOLES, ids=lambda hole: hole.name)
def test_its_switch_changes_the_marked_place_and_leaves_valid_python(hole: Hole) -> None:
    source = (ROOT / hole.file).read_text()
    before, _ = source.split(hole.closed)
    assert hole.name in MARKER.findall("\n".join(before.splitlines()[-3:]))
    ast.parse(source.replace(hole.closed, hole.opened))
