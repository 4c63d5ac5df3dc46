"""Prints the state of a cluster as tables, which fit 80 columns unless names or addresses are long."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from ...operations.status.cluster_status import (
    CONTROLLER,
    ClusterStatus,
    NodeStatus,
    TopicStatus,
    bucket_line,
    version_line,
)
from .output import print_table, say, without_empty_columns

HEALTHY_TOPICS_SHOWN: Final = 20


def print_nodes(status: ClusterStatus) -> None:
    """Prints the table of `klamm up`: the nodes and their addresses."""
    rows = [(n.node, n.pid, n.kafka_address, n.address, n.state) for n in status.nodes]
    print_table(("node", "pid", "Kafka", "gRPC", "state"), rows, title="nodes")
    _print_registries(status)


def print_status(status: ClusterStatus) -> None:
    """Prints the tables of `klamm status`."""
    controllers = [n for n in status.nodes if n.role == CONTROLLER]
    brokers = [n for n in status.nodes if n.role != CONTROLLER]
    title = f"controllers (term {'-' if status.controller_epoch is None else status.controller_epoch})"
    if controllers:
        _print(("node", "pid", "address", "state", "lag"), [_controller_row(n) for n in controllers], title)
    _print(("node", "pid", "Kafka", "gRPC", "state"), [_broker_row(n) for n in brokers], "brokers")
    _print_registries(status)
    if (versions := version_line(status.nodes)) is not None:
        say(f"version: {versions}")
    if status.topics is None:
        print("topics: unknown, because no broker responds")
    else:
        _print_topics(status.topics, status.hidden_topics.total)
    if status.bucket is not None:
        print(f"bucket: {bucket_line(status.bucket)}")
    for notice in status.notices:
        say(f"Note: {notice.line}")


def shown_path(path: str | Path) -> str:
    """Returns the path relative to the current folder if it is inside it."""
    try:
        return str(Path(path).relative_to(Path.cwd()))
    except ValueError:
        return str(path)


def _print(columns: Sequence[str], rows: Sequence[Sequence[object]], title: str) -> None:
    """Prints a table without its empty columns. Only local nodes have pids, and their controllers have no address."""
    print_table(*without_empty_columns(columns, rows, optional=("pid", "address")), title=title)


def _print_registries(status: ClusterStatus) -> None:
    if status.registries:
        rows = [(registry.node, registry.pid, registry.address, registry.state) for registry in status.registries]
        print_table(("instance", "pid", "URL", "state"), rows, title="schema registry")


def _controller_row(node: NodeStatus) -> tuple[object, ...]:
    return node.node, node.pid, node.address, node.state, node.lag


def _broker_row(node: NodeStatus) -> tuple[object, ...]:
    return node.node, node.pid, node.kafka_address, node.address, node.state


def _print_topics(topics: Sequence[TopicStatus], hidden: int) -> None:
    """Prints all topics with problems, and the others if there are few. `hidden` counts those without permission."""
    healthy = [topic for topic in topics if not topic.under_replicated and not topic.offline]
    shown = topics if len(healthy) <= HEALTHY_TOPICS_SHOWN else [topic for topic in topics if topic not in healthy]
    if shown:
        columns = ("topic", "partitions", "under-replicated", "offline")
        print_table(columns, [_topic_row(topic) for topic in shown], title="topics")
    if len(shown) < len(topics):
        print(f"{len(healthy)} topics have a leader and all replicas for each partition.")
    if hidden:
        print(f"topics that you may not describe: {hidden}")
    elif not topics:
        print("topics: none yet")


def _topic_row(topic: TopicStatus) -> tuple[object, ...]:
    return topic.topic, topic.partitions, _numbers(topic.under_replicated), _numbers(topic.offline)


def _numbers(partitions: Sequence[int]) -> str:
    shown = ", ".join(str(partition) for partition in partitions[:10])
    more = ", ..." if len(partitions) > 10 else ""
    noun = "partitions" if len(partitions) > 1 else "partition"
    return f"{len(partitions)} ({noun} {shown}{more})" if partitions else "0"
