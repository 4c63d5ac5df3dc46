"""Nodes die, freeze, are cut off or run out of file descriptors."""

import resource
import socket
import time
from contextlib import ExitStack

import psutil
from drills.drill import Drill
from integration.acked_records import wait_for_isr
from klamm.client import NewTopic


def test_one_node_down_is_a_warning_and_two_are_critical() -> None:
    with Drill(brokers=3, controllers=3) as drill:
        drill.kit.topic("orders", replicas=3).seed(["tea"])
        drill.cluster.kill(3)
        drill.expect_alert("KafkaNodeDown", "warning", status="broker-3 is unreachable", page="is unreachable")
        drill.expect_alert("KafkaUnderReplicated", "warning", status="under-replicated", page="under-replicated")

        drill.cluster.kill(2)
        drill.expect_alert(
            "KafkaNoActiveController", "critical", status="no active controller", page="most controllers are down"
        )


def test_all_machines_are_off() -> None:
    with Drill() as drill:
        drill.cluster.kill(1)
        assert drill.klamm("status").returncode == 1
        drill.expect_alert("KafkaNoActiveController", "critical", status=None, page="Start all nodes")


def test_a_node_is_cut_off_from_the_others() -> None:
    with Drill(brokers=2) as drill:
        drill.cluster.cut_off(2)
        drill.expect_alert(
            "KafkaNodeDown", "warning", status="broker-2", page="does not hear from the active controller"
        )


def test_partitions_lose_their_replicas() -> None:
    with Drill(brokers=2) as drill:
        drill.admin.create_topics(
            [
                NewTopic("orders", replica_assignments={0: [1, 2]}, topic_configs={"min.insync.replicas": "2"}),
                NewTopic("visits", replica_assignments={0: [2]}),
            ]
        )
        drill.cluster.kill(2)
        drill.expect_alert("KafkaUnderMinIsr", "critical", status="refuse writes", page="refuse writes")
        drill.expect_alert("KafkaOfflinePartitions", "critical", status="without a leader", page="without a leader")


def test_an_unclean_election_costs_records() -> None:
    with Drill(brokers=3) as drill:
        settings = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
        drill.admin.create_topics([NewTopic("orders", replica_assignments={0: [2, 3]}, topic_configs=settings)])
        drill.cluster.stop_node(3)
        drill.kit.topic("orders").seed(["only on broker 2"])
        drill.cluster.stop_node(2)
        drill.cluster.start_node(3)
        wait_for_isr(drill.cluster, "orders", [3])
        drill.cluster.start_node(2)
        drill.expect_problem("unclean_election", "critical", status="unclean election", page="unclean", is_healthy=True)


def test_a_broker_crashes_again_and_again() -> None:
    with Drill(brokers=2) as drill:
        drill.admin.create_topics([NewTopic("orders", replica_assignments={0: [1, 2]})])
        for _ in range(5):
            drill.cluster.kill(2)
            wait_for_isr(drill.cluster, "orders", [1])
            drill.cluster.start_node(2)
            wait_for_isr(drill.cluster, "orders", [1, 2])
        drill.expect_problem(
            "isr_unstable", "warning", status="again and again", page="keeps restarting", is_healthy=True
        )


def test_a_node_freezes_for_four_seconds_of_every_five() -> None:
    with Drill(brokers=2) as drill:
        for _ in range(4):
            drill.cluster.pause(2)
            time.sleep(4)
            drill.cluster.resume(2)
            time.sleep(1)
        drill.expect_problem(
            "node_stalls", "warning", status="its disk freezes", page="waiting for its disk", is_healthy=True
        )


def test_a_node_runs_out_of_file_descriptors() -> None:
    with Drill(brokers=2) as drill, ExitStack() as leaked_connections:
        process = psutil.Process(drill.cluster.pid_of(2))
        node = drill.cluster.layout.node(2)
        for _ in range(200):
            leaked_connections.enter_context(socket.create_connection((node.host, node.kafka_port)))

        def has_accepted_all() -> bool:
            clients = [each for each in process.net_connections() if each.raddr and each.laddr.port == node.kafka_port]
            return len(clients) >= 200

        drill.cluster.wait_until(has_accepted_all)
        used = process.num_fds()

        process.rlimit(resource.RLIMIT_NOFILE, (used + 10, used + 10))
        drill.expect_problem("few_descriptors", "warning", status="file descriptors", page="limit", is_healthy=True)
        process.rlimit(resource.RLIMIT_NOFILE, (10, 10))
        drill.expect_alert("KafkaNodeDown", "warning", status="lacks file descriptors", page="is unreachable")
