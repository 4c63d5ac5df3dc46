"""The fixtures that other projects use, in a test session of their own with a small cluster."""

from __future__ import annotations

import pytest

pytest_plugins = ["pytester"]
pytestmark = [pytest.mark.integration, pytest.mark.timeout(120)]

TESTS = """
from klamm.client import Admin, Consumer, Producer

seen = []


def leave_something(cluster, topic, **settings):
    seen.append(topic)
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic, b"first").get()
        producer.send(f"{topic}-copy", b"first").get()
    settings |= {"bootstrap_servers": cluster.bootstrap_servers, "auto_offset_reset": "earliest"}
    consumer = Consumer(topic, group_id=f"{topic}-group", **settings)
    assert next(consumer).value == b"first"
    consumer.commit()
    return consumer


def test_it_leaves_topics_and_a_group(klamm_cluster, klamm_topic):
    leave_something(klamm_cluster, klamm_topic).close()


def test_it_even_leaves_a_member(klamm_cluster, klamm_topic):
    leave_something(klamm_cluster, klamm_topic, group_instance_id="static members do not leave").close()


def test_nothing_is_left(klamm_cluster):
    assert len(set(seen)) == 2
    assert seen[0].startswith("test_it_leaves_topics_and_a_group-")
    with Admin(bootstrap_servers=klamm_cluster.bootstrap_servers) as admin:
        assert [topic for topic in admin.list_topics() if not topic.startswith("__")] == []
        assert admin.list_consumer_groups() == []


def test_it_fails(klamm_cluster):
    with klamm_cluster.layout.nodes[0].log_path.open("a") as log:
        log.write("2026-01-01 00:00:00,000 INFO node=controller-1 klamm.x all_is_well\\n")
        log.write("2026-01-01 00:00:00,001 WARNING node=controller-1 klamm.x disk_is_slow\\n")
    assert False
"""


def test_each_test_finds_a_clean_cluster_and_a_failed_one_shows_the_nodes_warnings(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess(
        "--klamm-brokers=1", "--klamm-controllers=1", "-p", "no:randomly", "--tb=short"
    )
    result.assert_outcomes(passed=3, failed=1)
    result.stdout.fnmatch_lines(["*Warnings of Klamm's nodes*", "*disk_is_slow*"])
    result.stdout.no_fnmatch_line("*all_is_well*")


CONFTEST = """
import pytest
from klamm.testing import LocalCluster


@pytest.fixture(scope="session")
def klamm_cluster():
    with LocalCluster(1, 1, broker_config={"message.max.bytes": 5_000_000, "num.partitions": 6}) as cluster:
        yield cluster
"""

TESTS_WITH_SETTINGS = """
from klamm.client import Producer


def test_it_leaves_a_dead_broker(klamm_cluster):
    klamm_cluster.kill(1)


def test_the_settings_hold(klamm_cluster, klamm_topic):
    with Producer(max_request_size=5_000_000) as producer:
        producer.send(klamm_topic, b"x" * 2_000_000).get()
    assert klamm_cluster.partition(klamm_topic, 5) is not None
"""


def test_a_project_can_define_the_cluster_which_is_healed_too(pytester: pytest.Pytester) -> None:
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile(TESTS_WITH_SETTINGS)
    pytester.runpytest_subprocess("--tb=short", "-p", "no:randomly").assert_outcomes(passed=2)
