"""Sends of the task frameworks while brokers are down."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from harness.free_ports import free_range
from klamm.client.environment import choose_for_tests
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import KafkaTimeoutError, NodeNotReadyError, TopicAuthorizationFailedError
from klamm.tasks.connection import Connection
from klamm.testing import Kit

HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, 1, combined=True, spare=False) as started:
        choose_for_tests(started.bootstrap_servers)
        yield started


def is_sent(connection: Connection) -> bool:
    try:
        connection.send("mails", b"job")
    except KafkaTimeoutError, NodeNotReadyError:
        return False
    return True


def test_the_timeout_covers_the_setup_for_all_threads_and_later_sends_do_not_wait() -> None:
    nowhere = f"127.0.0.1:{free_range(1)}"
    choose_for_tests(nowhere)
    connection = Connection(bootstrap_servers=nowhere, request_timeout_ms=HOUR_MS, send_timeout_ms=300)
    with closing(connection), ThreadPoolExecutor(20) as threads:
        assert not any(threads.map(is_sent, [connection] * 20))
        with pytest.raises(NodeNotReadyError, match="the job was not sent"):
            connection.send("reports", b"job")


@pytest.mark.parametrize("is_set_up", [False, True])
@pytest.mark.parametrize(("fail", "repair"), [("kill", "start_node"), ("pause", "resume")])
def test_sends_fail_at_once_until_a_broker_responds(
    cluster: LocalCluster, fail: str, repair: str, is_set_up: bool
) -> None:
    connection = Connection(
        bootstrap_servers=cluster.bootstrap_servers, request_timeout_ms=60_000, send_timeout_ms=1000
    )
    with closing(connection):
        if is_set_up:
            cluster.wait_until(lambda: is_sent(connection))
        getattr(cluster, fail)(1)
        try:
            with pytest.raises(KafkaTimeoutError, match="send_timeout_ms=1000"):
                connection.send("mails", b"job", delay=60)
            with pytest.raises(NodeNotReadyError, match="the job was not sent"):
                connection.send("mails", b"job")
        finally:
            getattr(cluster, repair)(1)
        cluster.wait_until(lambda: is_sent(connection))


def test_a_failover_goes_unnoticed() -> None:
    with LocalCluster(3, 3, combined=True, spare=False) as cluster:
        choose_for_tests(cluster.bootstrap_servers)
        connection = Connection(bootstrap_servers=cluster.bootstrap_servers, queue_options={"partitions": 1})
        with closing(connection):
            connection.ensure("mails")
            connection.send("mails", b"before")
            cluster.kill(cluster.wait_until(lambda: cluster.leader_of("mails")))
            connection.send("mails", b"after")


def test_a_refusal_is_no_outage(klamm: Kit) -> None:
    with closing(Connection()) as connection:
        connection.ensure("mails")
        klamm.on("Produce", topic="mails").error("TOPIC_AUTHORIZATION_FAILED")
        with pytest.raises(TopicAuthorizationFailedError):
            connection.send("mails", b"refused")
        connection.send("mails", b"stored")


def test_a_queue_that_times_out_does_not_fail_the_others(klamm: Kit) -> None:
    with closing(Connection()) as connection:
        connection.ensure("mails")
        connection.ensure("reports")
        klamm.on("Produce", topic="mails", times=None).error("NOT_ENOUGH_REPLICAS")
        with pytest.raises(KafkaTimeoutError):
            connection.send("mails", b"refused")
        connection.send("reports", b"stored")
