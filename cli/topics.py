"""`klamm topics ...`."""

import sys
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.units import shown_value, size_text, timestamp_text
from ..base.wording import count_of, id_list
from ..client.internal_topics import reason_not_to_delete
from ..client.structs import (
    EARLIEST,
    LATEST,
    ConfigEntry,
    ConfigResource,
    ConfigResourceType,
    CreatedTopic,
    NewPartitions,
    NewTopic,
    PartitionInfo,
    PartitionTiers,
    Problem,
    ProblemList,
    TopicInfo,
)
from ..operations.key_placement import reason_not_to_add_partitions
from ..operations.offsets import OffsetsByTime, log_ranges, offsets_by_time
from ..operations.partitions import name_of
from ..operations.restored_ends import ends_text
from ..operations.status.health import is_under_replicated
from ..operations.status.problems import line_of, of_topic
from ..operations.status.topic_state import may_be_tiered, topic_state, write_refusals
from ..operations.topic_sizes import topic_sizes
from ..proto.errors import KafkaError, TopicAlreadyExistsError
from ..proto.identifiers import TopicPartition
from ..proto.restores import RESTORES
from .arguments import Topic, plain_settings
from .commands import command_group
from .completion import complete_topic
from .retention import confirm_retention
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    check_deletion,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    parse_pairs,
    print_heading,
    print_json,
    print_table,
    say,
    suggesting,
    without_empty_columns,
)
from .trim import trim_topic

if TYPE_CHECKING:
    from ..client.admin import Admin

commands = command_group()

_RARE: Final = ("offline", "adding", "removing", "elr")
"""Columns that are empty for a healthy topic, and then left out."""
_TIERS_MS_MAX: Final = 3_000
_SIZES_MS_MAX: Final = 3_000
_OFFSETS_MS_MAX: Final = 3_000
_NO_CONTROLLER: Final = (
    "klamm: no controller is active, or you may not describe the cluster. So writes may fail for a reason that is not "
    "shown here; see `klamm status`."
)

type Tiers = dict[TopicPartition, PartitionTiers]
type Offsets = dict[TopicPartition, OffsetsByTime]
Configs = Annotated[
    list[str] | None,
    typer.Option(
        "--config",
        "-c",
        metavar="KEY=VALUE",
        help="A topic setting. Can be repeated. Durations and sizes can have units: retention.ms=7d, "
        "retention.bytes=1GB.",
    ),
]


@commands.command("create")
@client_errors()
def create_topics(
    names: Annotated[list[str], typer.Argument(help="The names of the new topics.")],
    partitions: Annotated[
        int | None,
        typer.Option(
            "--partitions", "-p", help="The number of partitions. Default: the cluster-wide default (num.partitions)."
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        typer.Option(
            "--replication-factor",
            "-r",
            help="The number of replicas of each partition. Default: the cluster's default.replication.factor.",
        ),
    ] = None,
    config: Configs = None,
    if_not_exists: Annotated[bool, typer.Option("--if-not-exists", help="Skip the topics that exist.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Create topics.

    If one of several is refused, none is created.
    """
    if number := next((name for name in names[1:] if name.isdecimal()), None):
        raise typer.BadParameter(f"write --partitions {number}, or create a topic of this name on its own")
    settings = plain_settings(parse_pairs(config or [], "--config"), "--config")
    topics = [
        NewTopic(
            name,
            num_partitions=-1 if partitions is None else partitions,
            replication_factor=-1 if replication_factor is None else replication_factor,
            topic_configs=settings,
        )
        for name in dict.fromkeys(names)
    ]
    documents = []
    with connected_admin(bootstrap_servers) as admin:
        if len(topics) > 1:
            for topic in topics:
                _create(admin, topic, if_not_exists=if_not_exists, validate_only=True)
        for topic in topics:
            created = _create(admin, topic, if_not_exists=if_not_exists)
            documents.append({**(created._asdict() if created else {"name": topic.name}), "created": bool(created)})
            if not as_json:
                say(f"Topic {topic.name} already exists." if created is None else _creation_text(created))
    if as_json:
        print_json(documents if len(names) > 1 else documents[0])


def _create(admin: Admin, topic: NewTopic, *, if_not_exists: bool, validate_only: bool = False) -> CreatedTopic | None:
    """Returns None if the topic exists, and may."""
    try:
        return admin.create_topics([topic], validate_only=validate_only)[0]
    except TopicAlreadyExistsError:
        if not if_not_exists:
            raise
        return None


def _creation_text(topic: CreatedTopic) -> str:
    partitions = count_of(topic.num_partitions, "partition")
    return f"Created topic {topic.name} with {partitions} and replication factor {topic.replication_factor}."


@commands.command("list")
@client_errors()
def list_topics(
    internal: Annotated[
        bool, typer.Option("--internal", help="Also list internal topics, such as __consumer_offsets and _schemas.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the topics.

    The size is that of one replica on disk. It is unknown if a broker does not answer, or if you may not describe the
    cluster.
    """
    with connected_admin(bootstrap_servers) as admin:
        topics = [topic for topic in admin.describe_topics() if internal or not topic.is_system]
        full, reported = _cluster_state(admin)
        sizes = _sizes(admin, topics)
    if as_json:
        print_json(
            [
                {"name": topic.name, "partitions": len(topic.partitions), "size_bytes": sizes.get(topic.name)}
                for topic in topics
            ]
        )
        return
    rows = [
        (
            topic.name,
            len(topic.partitions),
            _replication_factor(topic),
            _shown_size(sizes.get(topic.name)),
            topic_state(topic, full, reported),
        )
        for topic in topics
    ]
    if rows:
        print_table(("topic", "partitions", "replicas", "size", "state"), rows)
        if any(topic.delays_for for topic in topics):
            say("The topics NAME.delayed and NAME.ladder keep the delayed records of NAME until they are due.")
    else:
        say("There are no topics. Create one with: klamm topics create NAME")


@commands.command("describe")
@client_errors()
def describe_topics(
    names: Annotated[
        list[str] | None, typer.Argument(help="The topics to show. Default: all.", autocompletion=complete_topic)
    ] = None,
    under_replicated: Annotated[
        bool, typer.Option("--under-replicated-partitions", help="Show only partitions that lack an in-sync replica.")
    ] = False,
    unavailable: Annotated[
        bool, typer.Option("--unavailable-partitions", help="Show only partitions that have no leader.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the size, settings, replicas and offsets of topics.

    If a partition refuses writes, say why. For a tiered topic, also show what it has in the bucket.
    """
    with connected_admin(bootstrap_servers) as admin:
        with suggesting(names or (), admin.list_topics):
            topics = admin.describe_topics(names or None)
        sizes = _sizes(admin, topics)
        if under_replicated or unavailable:
            filtered = (_with_problems(topic, under_replicated, unavailable) for topic in topics)
            topics = [topic for topic in filtered if topic.partitions]
        resources = [ConfigResource(ConfigResourceType.TOPIC, topic.name) for topic in topics]
        configs = admin.describe_configs(resources) if resources else {}
        full, reported = _cluster_state(admin, warning=_NO_CONTROLLER)
        tiered = {resource.name for resource in resources if may_be_tiered(configs[resource])}
        led = [
            name_of(partition)
            for topic in topics
            if topic.name in tiered
            for partition in topic.partitions
            if partition.leader is not None
        ]
        tiers = admin.describe_tiers(led, within_ms=_TIERS_MS_MAX) if led else {}
        offsets = _offsets(admin, topics)
    if as_json:
        pairs = zip(topics, resources, strict=True)
        print_json(
            [
                _document(topic, configs[resource], full, reported, tiers, offsets, sizes.get(topic.name))
                for topic, resource in pairs
            ]
        )
        return
    if not topics:
        print("There are no such partitions." if under_replicated or unavailable else "There are no topics.")
    for topic, resource in zip(topics, resources, strict=True):
        print(f"topic {topic.name}   {topic_state(topic, full, reported)}")
        for refusal in write_refusals(topic, configs[resource], full):
            say(refusal.message)
        print(f"id: {topic.topic_id}")
        print(f"size of one replica: {_shown_size(sizes.get(topic.name))}")
        set_here = [
            f"{entry.name}={shown_value(entry.name, entry.value)}"
            for entry in configs[resource]
            if entry.source == "TOPIC" and entry.name != RESTORES
        ]
        print_heading(f"settings: {', '.join(set_here) or 'all defaults'}")
        for restore in topic.restores:
            print(f"restored at {timestamp_text(restore.time_ms)} with the ends {ends_text(restore.ends)}")
        columns = ("partition", "leader", "epoch", "replicas", "isr", *_RARE, "start offset", "end offset")
        partition_rows = [(*_row(partition), *_range_of(partition, offsets)) for partition in topic.partitions]
        print_table(*without_empty_columns(columns, partition_rows, _RARE))
        if topic_tiers := _tiers_of(topic, tiers):
            rows = [(number, *tier[:-1], size_text(tier.bucket_bytes)) for number, tier in topic_tiers.items()]
            print_table(("partition", "start", "on disk from", "uploaded below", "in the bucket"), rows)
        if problems := _problems_of(topic, reported):
            for problem in problems:
                say(line_of(problem))
            print()


@commands.command("offsets")
@client_errors()
def topic_offsets(
    names: Annotated[
        list[str] | None, typer.Argument(help="The topics to show. Default: all.", autocompletion=complete_topic)
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the first and the next offset of partitions."""
    with connected_admin(bootstrap_servers) as admin:
        with suggesting(names or (), admin.list_topics):
            topics = admin.describe_topics(names or None)
        described = [partition for topic in topics for partition in topic.partitions]
        partitions = [name_of(partition) for partition in described]
        offsets = offsets_by_time(admin, partitions, (EARLIEST, LATEST), described)
    rows = [(*name, *(offsets.get(name, {}).get(at) for at in (EARLIEST, LATEST))) for name in partitions]
    if as_json:
        columns = ("topic", "partition", "log_start_offset", "log_end_offset")
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    elif rows:
        print_table(("topic", "partition", "log start offset", "log end offset"), rows)
    else:
        print("There are no topics.")


@commands.command("alter")
@client_errors()
def alter_topic(
    name: Topic,
    partitions: Annotated[
        int | None, typer.Option("--partitions", "-p", help="The new number of partitions. It can only grow.")
    ] = None,
    config: Configs = None,
    delete_config: Annotated[
        list[str] | None,
        typer.Option("--delete-config", metavar="KEY", help="Reset a setting to its default. Can be repeated."),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Add partitions even to a compacted topic that has records.")
    ] = False,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Add partitions to a topic, or change its settings.

    On a terminal, it first says what a shorter retention or compaction will delete, and asks.
    """
    if partitions is None and not config and not delete_config:
        raise typer.BadParameter("nothing to change; use --partitions, --config or --delete-config")
    # Settings come first, because added partitions cannot be removed again.
    changes: dict[str, str | None] = {
        **plain_settings(parse_pairs(config or [], "--config"), "--config"),
        **dict.fromkeys(delete_config or []),
    }
    with connected_admin(bootstrap_servers) as admin, suggesting([name], admin.list_topics):
        if partitions and not force and (reason := reason_not_to_add_partitions(admin, name, partitions, changes)):
            raise KafkaError(f"{reason}, or add --force. Nothing was changed")
        if changes:
            change = ConfigResource(ConfigResourceType.TOPIC, name, changes)
            confirm_retention(admin, change, bootstrap_servers, yes=yes)
            admin.alter_configs([change])
        if partitions is not None:
            admin.create_partitions({name: NewPartitions(partitions)}, force=True)  # checked before the settings
    say(f"Changed topic {name}.")


commands.command("trim")(trim_topic)


@commands.command("delete")
@client_errors()
def delete_topics(
    names: Annotated[
        list[str] | None, typer.Argument(help="The topics to delete.", autocompletion=complete_topic)
    ] = None,
    all_topics: Annotated[bool, typer.Option("--all", help="Delete all topics, and the registry's schemas.")] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Delete even an internal topic, such as __consumer_offsets.")
    ] = False,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete topics and all their records.

    That includes delayed records, and the topics NAME.delayed and NAME.ladder in which they wait.
    """
    if bool(names) == all_topics:
        raise typer.BadParameter("either name the topics to delete, or use --all")
    with connected_admin(bootstrap_servers) as admin, suggesting(names or (), admin.list_topics):
        names = names or [topic.name for topic in admin.describe_topics() if not topic.is_internal]
        if not names:
            say("There are no topics.")
            return
        check_deletion("topic", names, admin.list_topics)
        topics = admin.describe_topics()
        if not force and (reason := reason_not_to_delete(names, topics)):
            raise KafkaError(f"{reason}, or add --force. Nothing was deleted")
        also = [topic.name for topic in topics if topic.main_topic in names and topic.name not in names]
        what = f"topic{'s' if len(names + also) > 1 else ''} {', '.join(names + also)}"
        if also and (scheduled := admin.count_scheduled(names)):
            what += f" ({count_of(scheduled, 'scheduled record')})"
        confirm(f"Delete {what} with all records", bootstrap_servers, yes=yes)
        admin.delete_topics(names + also, force=force)
    say(f"Deleted {what} on {cluster_at(bootstrap_servers)}.")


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


def _sizes(admin: Admin, topics: list[TopicInfo]) -> dict[str, int]:
    """Returns the sizes that are known soon. Topics must also be shown without a broker or a permission."""
    try:
        return topic_sizes(topics, admin.describe_log_dirs(within_ms=_SIZES_MS_MAX)) if topics else {}
    except KafkaError:
        return {}


def _offsets(admin: Admin, topics: list[TopicInfo]) -> Offsets:
    """Returns the offsets that are known soon. A topic must also be described while it fails."""
    try:
        return log_ranges(admin, (partition for topic in topics for partition in topic.partitions), _OFFSETS_MS_MAX)
    except KafkaError:
        return {}


def _range_of(partition: PartitionInfo, offsets: Offsets) -> tuple[int | None, int | None]:
    known = offsets.get(name_of(partition), {})
    return known.get(EARLIEST), known.get(LATEST)


def _shown_size(size_bytes: int | None) -> str:
    return "unknown" if size_bytes is None else size_text(size_bytes)


def _cluster_state(admin: Admin, warning: str | None = None) -> tuple[set[int], ProblemList]:
    """Returns the brokers whose disks are full, and the problems of the nodes; none if there is no active controller.

    :param warning: printed in that case
    """
    try:
        cluster = admin.describe_cluster()
    except KafkaError:
        cluster = None
    if warning and (cluster is None or cluster.controller_id is None):
        say(warning, sys.stderr)
    if cluster is None:
        return set(), ProblemList()
    return {broker.broker_id for broker in cluster.brokers if broker.disk_state == "full"}, cluster.problems


def _problems_of(topic: TopicInfo, reported: ProblemList) -> list[Problem]:
    problems = of_topic(topic.name, reported)
    return [*problems.faults, *problems.notices]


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


def _tiers_of(topic: TopicInfo, tiers: Tiers) -> dict[int, PartitionTiers]:
    return {
        partition.partition: tiers[name_of(partition)] for partition in topic.partitions if name_of(partition) in tiers
    }


def _document(
    topic: TopicInfo,
    configs: list[ConfigEntry],
    full: set[int],
    reported: ProblemList,
    tiers: Tiers,
    offsets: Offsets,
    size_bytes: int | None,
) -> dict[str, Any]:
    return {
        "name": topic.name,
        "topic_id": str(topic.topic_id),
        "is_internal": topic.is_internal,
        "size_bytes": size_bytes,
        "partitions": [_partition_document(partition, offsets) for partition in topic.partitions],
        "restores": [restore._asdict() for restore in topic.restores],
        "tiers": [{"partition": number, **tier._asdict()} for number, tier in _tiers_of(topic, tiers).items()],
        "configs": {entry.name: {"value": entry.value, "source": entry.source} for entry in configs},
        "write_refusals": [refusal._asdict() for refusal in write_refusals(topic, configs, full)],
        "problems": [asdict(problem) for problem in _problems_of(topic, reported)],
    }


def _partition_document(partition: PartitionInfo, offsets: Offsets) -> dict[str, Any]:
    start, end = _range_of(partition, offsets)
    return {**partition._asdict(), "log_start_offset": start, "log_end_offset": end}
