"""Implements `klamm topics ...` and `klamm brokers`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from ...client.consume.positions import EARLIEST, LATEST
from ...client.operations.offsets import offsets_by_time
from ...client.operations.partitions import name_of
from ...client.operations.status.health import is_under_replicated
from ...client.operations.wording import id_list
from ...client.structs import (
    BrokerAddress,
    ConfigEntry,
    ConfigResource,
    ConfigResourceType,
    NewPartitions,
    NewTopic,
    PartitionInfo,
    TopicInfo,
)
from ...proto.errors import KafkaError, TopicAlreadyExistsError
from ..terminal.output import (
    connected_admin,
    parse_pairs,
    print_json,
    print_table,
    say,
    suggesting,
    without_empty_columns,
)

_RARE: Final = ("offline", "adding", "removing", "elr")
"""Columns that are empty for a healthy topic, and then left out."""
_GRPC_LISTENER: Final = "GRPC"

if TYPE_CHECKING:
    from ...client.admin import Admin


def create(
    bootstrap_servers: str | None,
    name: str,
    partitions: int | None,
    replication_factor: int | None,
    configs: list[str],
    if_not_exists: bool,
    as_json: bool,
) -> None:
    """Creates one topic and prints its number of partitions and replicas."""
    topic = NewTopic(
        name,
        num_partitions=-1 if partitions is None else partitions,
        replication_factor=-1 if replication_factor is None else replication_factor,
        topic_configs=dict(parse_pairs(configs, "--config")),
    )
    with connected_admin(bootstrap_servers) as admin:
        try:
            created = admin.create_topics([topic])[0]
        except TopicAlreadyExistsError:
            if not if_not_exists:
                raise
            if not as_json:
                say(f"Topic {name} already exists.")
            else:
                print_json({"name": name, "created": False})
            return
    if as_json:
        print_json({**created._asdict(), "created": True})
    else:
        say(
            f"Created topic {name} with {created.num_partitions} partitions and replication factor "
            f"{created.replication_factor}."
        )


def list_all(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints the name, the number of partitions and the replication factor of every topic."""
    with connected_admin(bootstrap_servers) as admin:
        topics = admin.describe_topics()
        full = _full_brokers(admin)
    if as_json:
        print_json([{"name": topic.name, "partitions": len(topic.partitions)} for topic in topics])
        return
    rows = [(topic.name, len(topic.partitions), _replication_factor(topic), _state(topic, full)) for topic in topics]
    if rows:
        print_table(("topic", "partitions", "replicas", "state"), rows)
    else:
        print("There are no topics. Create one with: klamm topics create NAME")


def describe(
    bootstrap_servers: str | None, names: list[str] | None, under_replicated: bool, unavailable: bool, as_json: bool
) -> None:
    """Prints the partitions and settings of topics, or only the partitions with one of these problems."""
    with connected_admin(bootstrap_servers) as admin:
        with suggesting(names or (), admin.list_topics):
            topics = admin.describe_topics(names)
        if under_replicated or unavailable:
            found = (_with_problems(topic, under_replicated, unavailable) for topic in topics)
            topics = [topic for topic in found if topic.partitions]
        resources = [ConfigResource(ConfigResourceType.TOPIC, topic.name) for topic in topics]
        configs = admin.describe_configs(resources) if resources else {}
        full = _full_brokers(admin)
    if as_json:
        print_json([_document(topic, configs[entry]) for topic, entry in zip(topics, resources, strict=True)])
        return
    if not topics:
        print("There are no such partitions." if under_replicated or unavailable else "There are no topics.")
    for topic, resource in zip(topics, resources, strict=True):
        print(f"topic {topic.name}   {_state(topic, full)}")
        print(f"id: {topic.topic_id}")
        set_here = [f"{entry.name}={entry.value}" for entry in configs[resource] if entry.source == "TOPIC"]
        print(f"settings: {', '.join(set_here) or 'all defaults'}")
        columns = ("partition", "leader", "epoch", "replicas", "isr", *_RARE)
        print_table(*without_empty_columns(columns, [_row(partition) for partition in topic.partitions], _RARE))


def offsets(bootstrap_servers: str | None, names: list[str] | None, as_json: bool) -> None:
    """Prints the offsets at which the log of each partition starts and ends."""
    with connected_admin(bootstrap_servers) as admin:
        with suggesting(names or (), admin.list_topics):
            topics = admin.describe_topics(names)
        described = [partition for topic in topics for partition in topic.partitions]
        partitions = [name_of(partition) for partition in described]
        found = offsets_by_time(admin, partitions, (EARLIEST, LATEST), described)
    rows = [(*name, *(found.get(name, {}).get(at) for at in (EARLIEST, LATEST))) for name in partitions]
    if as_json:
        columns = ("topic", "partition", "log_start_offset", "log_end_offset")
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    elif rows:
        print_table(("topic", "partition", "log start offset", "log end offset"), rows)
    else:
        print("There are no topics.")


def alter(
    bootstrap_servers: str | None, name: str, partitions: int | None, configs: list[str], deleted: list[str]
) -> None:
    """Changes one topic. Settings come first, because added partitions cannot be removed again."""
    changes: dict[str, str | None] = {**dict(parse_pairs(configs, "--config")), **dict.fromkeys(deleted)}
    with connected_admin(bootstrap_servers) as admin, suggesting([name], admin.list_topics):
        if changes:
            admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, changes)])
        if partitions is not None:
            admin.create_partitions({name: NewPartitions(partitions)})
    say(f"Changed topic {name}.")


def delete(bootstrap_servers: str | None, names: list[str]) -> None:
    """Deletes topics."""
    with connected_admin(bootstrap_servers) as admin, suggesting(names, admin.list_topics):
        admin.delete_topics(names)
    say(f"Deleted topic{'s' if len(names) > 1 else ''} {', '.join(names)}.")


def brokers(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints every registered broker."""
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
    if as_json:
        print_json([broker._asdict() for broker in cluster.brokers])
        return
    rows = []
    for broker in cluster.brokers:
        state = "shutting down" if broker.in_controlled_shutdown else "fenced" if broker.fenced else "active"
        if broker.in_maintenance:
            state += ", in maintenance"
        if broker.disk_state not in (None, "ok"):
            state += f", disk {broker.disk_state}"
        grpc_address = str(BrokerAddress(broker.host, broker.port))
        kafka_address = next((at for name, at in broker.endpoints.items() if name != _GRPC_LISTENER), None)
        rows.append(
            (broker.broker_id, broker.worker_of, kafka_address, grpc_address, broker.rack, broker.broker_epoch, state)
        )
    columns = ("broker", "worker of", "Kafka", "gRPC", "rack", "epoch", "state")
    print_table(*without_empty_columns(columns, rows, ("worker of", "Kafka", "rack")))


def _with_problems(topic: TopicInfo, under_replicated: bool, unavailable: bool) -> TopicInfo:
    """Returns the topic with only the partitions that have one of the wanted problems."""
    return topic._replace(
        partitions=tuple(
            partition
            for partition in topic.partitions
            if (under_replicated and is_under_replicated(partition)) or (unavailable and partition.leader is None)
        )
    )


def _replication_factor(topic: TopicInfo) -> int:
    return max((len(partition.replicas) for partition in topic.partitions), default=0)


def _full_brokers(admin: Admin) -> set[int]:
    """The brokers whose disks are full; none if that is unknown, because there is no active controller."""
    try:
        cluster = admin.describe_cluster()
    except KafkaError:
        return set()
    return {broker.broker_id for broker in cluster.brokers if broker.disk_state == "full"}


def _state(topic: TopicInfo, full_brokers: set[int]) -> str:
    offline = sum(partition.leader is None for partition in topic.partitions)
    full = sum(partition.leader in full_brokers for partition in topic.partitions)
    under = sum(map(is_under_replicated, topic.partitions))
    problems = [f"{offline} offline"] * bool(offline) + [f"{under} under-replicated"] * bool(under)
    problems += [f"{full} on a full disk"] * bool(full)
    return ", ".join(problems) or "healthy"


def _row(partition: PartitionInfo) -> tuple[object, ...]:
    return (
        partition.partition,
        "none" if partition.leader is None else partition.leader,
        partition.leader_epoch,
        id_list(partition.replicas),
        id_list(partition.isr),
        id_list(partition.offline_replicas),
        id_list(partition.adding_replicas),
        id_list(partition.removing_replicas),
        id_list(partition.eligible_leader_replicas),
    )


def _document(topic: TopicInfo, configs: list[ConfigEntry]) -> dict[str, Any]:
    return {
        "name": topic.name,
        "topic_id": str(topic.topic_id),
        "is_internal": topic.is_internal,
        "partitions": [partition._asdict() for partition in topic.partitions],
        "configs": {entry.name: {"value": entry.value, "source": entry.source} for entry in configs},
    }
