"""Records that are sent one at a time use the Kafka port of real brokers."""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.integration

FORKS = """
import os, sys
from klamm.client import Producer, errors
producer = Producer(bootstrap_servers=sys.argv[1])
for number in range(30):
    producer.send(sys.argv[2], b"x").get(20)
    if number >= 20 and not os.fork():
        try:
            Producer(bootstrap_servers=sys.argv[1])
        except errors.IllegalStateError:
            sys.exit(0)
        sys.exit(1)
    assert number < 20 or os.wait()[1] == 0
"""


def test_threads_that_wait_for_each_record(clean_cluster: LocalCluster, fresh_topic: str) -> None:
    servers = clean_cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers, client_id="lone") as producer:
        admin.create_topics([NewTopic(fresh_topic, 1, 3)])

        def send(_: int) -> int:
            return producer.send(fresh_topic, b"x").get(30).offset

        assert [send(number) for number in range(50)] == list(range(50))
        assert "KAFKA" in {each.listener for each in admin.list_connections("lone").connections}
        with ThreadPoolExecutor(3) as threads:
            assert sorted(threads.map(send, range(200))) == list(range(50, 250))


def test_a_forked_child_is_refused_and_the_parent_goes_on(clean_cluster: LocalCluster, fresh_topic: str) -> None:
    subprocess.run([sys.executable, "-c", FORKS, clean_cluster.bootstrap_servers, fresh_topic], check=True, timeout=60)
