"""The fixtures that other projects use, in a test session of their own with a small cluster."""

import pytest

pytest_plugins = ["pytester"]

TESTS = """
import pytest
from klamm.client import Admin, Consumer, Producer


def leave_something(cluster, topic, **settings):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic, b"first").get()
        producer.send(f"{topic}-copy", b"first").get()
    settings |= {"bootstrap_servers": cluster.bootstrap_servers, "auto_offset_reset": "earliest"}
    consumer = Consumer(topic, group_id=f"{topic}-group", **settings)
    assert next(consumer).value == b"first"
    consumer.commit()
    return consumer


def test_it_leaves_topics_and_a_group(klamm_cluster):
    leave_something(klamm_cluster, "orders").close()


def test_it_even_leaves_a_member(klamm_cluster):
    leave_something(klamm_cluster, "mails", group_instance_id="static members do not leave").close()


def test_nothing_is_left(klamm_cluster, klamm):
    assert klamm_cluster is klamm.cluster
    with Admin(bootstrap_servers=klamm_cluster.bootstrap_servers) as admin:
        assert [topic for topic in admin.list_topics() if not topic.startswith("__")] == []
        assert admin.list_consumer_groups() == []


def test_a_forgotten_await_with_only_the_kit_of_the_session(klamm_session):
    klamm_session.aio.assert_in_order([2, 1])


def test_a_forgotten_await(klamm):
    klamm.aio.assert_exactly_once([1, 2], [1])


@pytest.mark.xfail
def test_a_forgotten_await_with_xfail(klamm):
    klamm.aio.topic("orders", partitions=3)


@pytest.fixture
def checked_at_the_end(klamm):
    yield
    klamm.aio.assert_at_least_once([1, 2], [1])


def test_a_forgotten_await_in_a_fixture(checked_at_the_end):
    pass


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
    result.assert_outcomes(passed=5, failed=3, errors=2)
    forgotten = ("in_order", "least_once", "once", "topic")
    result.stdout.fnmatch_lines([f"*never awaited*{name}() at *test_each*" for name in forgotten])
    result.stdout.fnmatch_lines(["*Warnings of Klamm's nodes*", "*disk_is_slow*"])
    result.stdout.no_fnmatch_line("*all_is_well*")
