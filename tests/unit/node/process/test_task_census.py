"""The summary of tasks and objects that a node logs on SIGUSR1."""

import gc

import pytest
from klamm.broker.replication.traffic import Traffic
from klamm.cluster.recovery import Recovery
from klamm.node.process.census import KINDS_MAX, census, table_sizes


def test_tasks_are_counted_by_kind_the_most_frequent_first() -> None:
    assert census(["b", "a", "Fetcher.run", "b"], 1234) == "tasks=4 blocks=1234 kinds=b:2,Fetcher.run:1,a:1"


def test_rare_kinds_are_counted_together() -> None:
    kinds = [f"kind-{number:02}" for number in range(KINDS_MAX)] * 2 + ["rare", "rarer"]
    line = census(kinds, 0)
    assert line.startswith(f"tasks={2 * KINDS_MAX + 2} ")
    assert line.endswith("kind-19:2,others:2")


def test_a_process_without_tasks() -> None:
    assert census([], 7) == "tasks=0 blocks=7 kinds="


@pytest.mark.job("slow")
def test_tables_are_counted_in_classes_with_and_without_slots() -> None:
    gc.collect()
    before, traffic, recovery = table_sizes(gc.get_objects()), Traffic(), Recovery(unset_topics=frozenset("abc"))
    for topic in recovery.unset_topics:
        traffic.of(topic)
    grown = table_sizes(gc.get_objects()) - before
    assert (grown["Traffic._topics"], grown["Recovery.unset_topics"]) == (3, 3)
