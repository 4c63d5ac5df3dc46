"""Builds the status of a healthy cluster and of its nodes. A test names only the fields that differ."""

from klamm.operations.status.cluster_status import ClusterStatus, NodeStatus, TopicStatus


def controller_status(**changes: object) -> NodeStatus:
    fields: dict[str, object] = {
        "node": "controller-1",
        "role": "controller",
        "node_id": 1,
        "pid": 11,
        "address": "127.0.0.1:9292",
        "data_folder": "/d/c",
        "log": "/d/log.txt",
        "process": "running",
        "lag": 0,
        "is_leader": True,
        "voter": True,
    }
    return NodeStatus(**{**fields, **changes})  # type: ignore[arg-type]


def broker_status(**changes: object) -> NodeStatus:
    fields: dict[str, object] = {
        "node": "broker-1",
        "role": "broker",
        "node_id": 1,
        "pid": 12,
        "address": "127.0.0.1:9192",
        "data_folder": "/d/b",
        "log": "/d/log.txt",
        "process": "running",
        "fenced": False,
        "broker_epoch": 5,
        "kafka_address": "127.0.0.1:9092",
    }
    return NodeStatus(**{**fields, **changes})  # type: ignore[arg-type]


def status_with(*nodes: NodeStatus, **changes: object) -> ClusterStatus:
    """Returns the status of a cluster with these nodes, by default one controller and one broker."""
    fields: dict[str, object] = {
        "cluster_id": "c",
        "bootstrap_servers": "127.0.0.1:9192",
        "controller_epoch": 3,
        "active_controller": "controller-1",
        "nodes": nodes or (controller_status(), broker_status()),
        "topics": (TopicStatus("t", 3, (), ()),),
    }
    return ClusterStatus(**{**fields, **changes})  # type: ignore[arg-type]
