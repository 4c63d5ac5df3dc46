"""`klamm consume` ends in good order when it gets a signal, and a second one ends a command that waits."""

import signal
import subprocess

import pytest
from harness.klamm_command import KLAMM
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_consumer_whose_terminal_is_closed_leaves_its_group(
    plain_cluster: LocalCluster, fresh_topic: str, number: signal.Signals
) -> None:
    servers = plain_cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer, Admin(bootstrap_servers=servers) as admin:
        producer.send(fresh_topic, b"home").get()
        command = [str(KLAMM), "consume", fresh_topic, "--group", fresh_topic, "--from-beginning"]
        with subprocess.Popen([*command, "--bootstrap-servers", servers], stdout=subprocess.PIPE) as consumer:
            assert consumer.stdout is not None
            try:
                assert wait_for(lambda: fresh_topic in [group.group_id for group in admin.list_consumer_groups()])
                assert wait_for(lambda: admin.describe_consumer_groups([fresh_topic])[fresh_topic].members)
                consumer.send_signal(number)
                consumer.send_signal(number)  # `timeout` and shells send it twice
                assert consumer.wait(WAIT_S) == 0
            finally:
                consumer.kill()
        assert not admin.describe_consumer_groups([fresh_topic])[fresh_topic].members


def test_a_second_sigterm_ends_a_command_that_waits_for_its_records(klamm) -> None:
    klamm.topic("orders")
    stall = klamm.on("Produce", topic="orders").hold()
    with subprocess.Popen([str(KLAMM), "produce", "orders"], stdin=subprocess.PIPE, stderr=subprocess.PIPE) as producer:
        try:
            producer.stdin.write(b"tea\n")
            producer.stdin.flush()
            stall.wait()
            producer.terminate()
            assert any(b"Interrupted at line" in line for line in producer.stderr)
            producer.terminate()
            assert producer.wait(WAIT_S) == -signal.SIGTERM
        finally:
            producer.kill()
