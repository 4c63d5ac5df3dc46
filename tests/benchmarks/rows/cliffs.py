"""A guard for unusual sizes: work that must grow linearly and not stop other clients.

Long logs are made by repeating the batches in the file of a killed node, because producing them would take minutes.
"""

import itertools
import json
import socket
import struct
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from typing import Any, Final, NamedTuple

from benchmarks import loads, usage, wire
from benchmarks.row import Sample, Work
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic
from harness.kafka_client import part
from klamm.proto.access_control import Operation, PatternType, Permission, ResourceType
from klamm.proto.consumer_protocol import ConsumerProtocolSubscription
from klamm.proto.errors import ErrorCode

NODE: Final = 1
GROUP: Final = "group"
TIMEOUT: Final = timedelta(minutes=2)
PING_SECONDS: Final = 0.02
SETTINGS: Final = {"offsets.topic.num.partitions": "1", "log.cleaner.enable": "false"}
LARGE_GROUPS: Final = {**SETTINGS, "group.share.max.size": "500"}
AUTHORIZER: Final = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
COMMITTED_PARTITIONS: Final = 100
SUBSCRIBED_TOPICS: Final = 50
SEGMENT_BATCHES: Final = 6_300_000
"""This many batches with one record of 100 B fill a segment of 1 GiB."""
LATER_BATCHES: Final = 5_500
CHECKPOINT_SECONDS: Final = 12
"""Long enough for two of Klamm's checkpoints, as in a node that has run for a while before it is killed."""
SLOW_SECONDS_MAX: Final = 900.0
_OFFSET_AND_LENGTH: Final = struct.Struct(">qi")

type _IsFormed = Callable[[Sequence[int]], bool]
"""Decides whether a group is formed, from the number of partitions that each member has."""


def cliffs(work: Work) -> Iterator[Sample]:
    """One node loads a million uncompacted commits, forms groups of 500 members, manages 10,000 ACLs, starts after
    kill -9 with a full segment of one-record batches, and recompresses a million records. Each runs at a tenth of that
    size first. Another client sends a request every 20 ms, and its longest wait is the stall."""
    probes = (
        (_commits, 1_000_000, SETTINGS),
        (_groups, 500, LARGE_GROUPS),
        (_acls, 10_000, AUTHORIZER),
        (_unclean_start, SEGMENT_BATCHES, SETTINGS),
        (_recompression, 1_000_000, SETTINGS),
    )
    for probe, full_size, settings in probes:
        for size in (full_size // 10, full_size):
            with closing(work.side.start_cluster(1, settings=settings)) as own:
                yield from probe(own, work.times(size))


def _commits(work: Work, count: int) -> list[Sample]:
    """Each commit is a batch of its own, which is the most work for the coordinator that loads them."""
    topic = work.topic(COMMITTED_PARTITIONS)
    _wait_for_coordinator(work)
    with _connect(work) as connection:
        for number in range(COMMITTED_PARTITIONS):
            _commit([connection], [GROUP], topic, number)
    _kill_and_extend(work, "__consumer_offsets", count)
    work.cluster.start_node(NODE)
    loads.wait_until(lambda: _is_listening(work), what="the node")
    samples: list[Sample] = []
    with _measured(work, f"load {count:,} commits", samples):
        (loaded,) = _wait_for_coordinator(work).topics
    _expect(len(loaded.partitions), COMMITTED_PARTITIONS, "committed offsets")
    return samples


def _commit(connections: Sequence[socket.socket], groups: Sequence[str], topic: str, partition: int) -> None:
    """Commits an offset for each group, on a connection of its own."""
    fields = {"partition_index": partition, "committed_offset": 1, "committed_metadata": ""}
    offset = part("offset_commit", 5, "OffsetCommitRequestPartition", **fields)
    offsets = part("offset_commit", 5, "OffsetCommitRequestTopic", name=topic, partitions=(offset,))
    requests = [{"group_id": group, "member_id": "", "topics": (offsets,)} for group in groups]
    for response in wire.call_all(connections, "offset_commit", 5, requests):
        wire.check(response.topics[0].partitions)


def _groups(work: Work, size: int) -> list[Sample]:
    """All members join at the same moment. They subscribe to 50 topics, which have a partition for each member."""
    partitions = max(1, size // SUBSCRIBED_TOPICS)
    topics = tuple(f"events-{number}" for number in range(SUBSCRIBED_TOPICS))
    _create(work, [NewTopic(name, partitions, 1) for name in topics])
    _wait_for_coordinator(work)
    samples: list[Sample] = []
    with ExitStack() as stack:
        members = [stack.enter_context(_connect(work)) for _ in range(size)]
        with _measured(work, f"{size:,} classic members", samples):
            _form_classic_group(members, topics)
        with _measured(work, f"{size:,} KIP-848 members", samples):
            _form_consumer_group(members, partitions * len(topics), subscribed_topic_names=topics)
        with _measured(work, f"{size:,} KIP-848 members with a pattern", samples):
            _form_consumer_group(members, partitions * len(topics), subscribed_topic_regex="events-.*")
        with _measured(work, f"{size:,} share members", samples):
            # No topic has more partitions than the group has members, so each gets one partition of every topic.
            _form_share_group(members, topics, _is_even(size * len(topics)))
        with _measured(work, f"{size:,} streams members", samples):
            _form_streams_group(members, partitions * len(topics), topics)
    return samples


def _form_classic_group(members: Sequence[socket.socket], topics: tuple[str, ...]) -> None:
    subscription = ConsumerProtocolSubscription(topics=topics).encode()
    join = {
        "group_id": GROUP,
        "session_timeout": TIMEOUT,
        "rebalance_timeout": TIMEOUT,
        "protocol_type": "consumer",
        "protocols": (part("join_group", 4, "JoinGroupRequestProtocol", name="range", metadata=subscription),),
    }
    named = wire.call_all(members, "join_group", 4, [{**join, "member_id": ""} for _ in members])
    joins = [{**join, "member_id": response.member_id} for response in named]
    joined = wire.call_all(members, "join_group", 4, joins)
    wire.check(joined)
    _expect(sum(len(response.members) for response in joined), len(members), "members")
    syncs = [
        {
            "group_id": GROUP,
            "generation_id": response.generation_id,
            "member_id": response.member_id,
            "assignments": tuple(
                part("sync_group", 2, "SyncGroupRequestAssignment", member_id=member.member_id, assignment=b"a")
                for member in response.members
            ),
        }
        for response in joined
    ]
    wire.check(wire.call_all(members, "sync_group", 2, syncs))


def _form_consumer_group(members: Sequence[socket.socket], partitions: int, **subscription: object) -> None:
    api = "consumer_group_heartbeat"

    def accept(state: dict[str, Any], response: Any) -> int | None:
        if response.assignment is None:
            return None
        state["topic_partitions"] = tuple(
            part(api, 1, "TopicPartitions", topic_id=topic.topic_id, partitions=topic.partitions)
            for topic in response.assignment.topic_partitions
        )
        return sum(len(topic.partitions) for topic in response.assignment.topic_partitions)

    join = {**subscription, "rebalance_timeout": TIMEOUT}
    common = {"subscribed_topic_names": None, "topic_partitions": ()}
    _form_and_leave(members, _Heartbeat(api, 1, join, common, accept), _is_even(partitions))


def _form_share_group(members: Sequence[socket.socket], topics: tuple[str, ...], is_formed: _IsFormed) -> None:
    def accept(_state: dict[str, Any], response: Any) -> int | None:
        if response.assignment is None:
            return None
        return sum(len(topic.partitions) for topic in response.assignment.topic_partitions)

    join = {"subscribed_topic_names": topics}
    common = {"subscribed_topic_names": None}
    _form_and_leave(members, _Heartbeat("share_group_heartbeat", 1, join, common, accept), is_formed)


def _form_streams_group(members: Sequence[socket.socket], partitions: int, topics: tuple[str, ...]) -> None:
    api = "streams_group_heartbeat"

    def accept(state: dict[str, Any], response: Any) -> int | None:
        if response.active_tasks is None:
            return None
        state["active_tasks"] = tuple(
            part(api, 0, "TaskIds", subtopology_id=tasks.subtopology_id, partitions=tasks.partitions)
            for tasks in response.active_tasks
        )
        return sum(len(tasks.partitions) for tasks in response.active_tasks)

    stateless = dict.fromkeys(("state_changelog_topics", "repartition_source_topics", "copartition_groups"), ())
    subtopologies = tuple(
        part(api, 0, "Subtopology", subtopology_id=topic, source_topics=(topic,), **stateless) for topic in topics
    )
    join = {
        "topology": part(api, 0, "Topology", epoch=0, subtopologies=subtopologies),
        "process_id": "process",
        "rebalance_timeout": TIMEOUT,
    }
    common = {
        "endpoint_information_epoch": 0,
        **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks"), ()),
        **dict.fromkeys(("client_tags", "task_offsets", "task_end_offsets")),
    }
    _form_and_leave(members, _Heartbeat(api, 0, join, common, accept), _is_even(partitions))


class _Heartbeat(NamedTuple):
    """The heartbeat request of one kind of group."""

    api: str
    version: int
    join_fields: Mapping[str, object]
    common_fields: Mapping[str, object]
    accept: Callable[[dict[str, Any], Any], int | None]
    """Updates a member's fields from a response. Returns the size of its assignment, or None if that is unchanged."""


def _is_even(partitions: int) -> _IsFormed:
    return lambda counts: sum(counts) == partitions and max(counts) - min(counts) <= 1


def _form_and_leave(members: Sequence[socket.socket], heartbeat: _Heartbeat, is_formed: _IsFormed) -> None:
    """All members join a new group at once, send heartbeats until the group is formed, and leave."""
    group = uuid.uuid4().hex
    states: list[dict[str, Any]] = [
        {"group_id": group, "member_id": uuid.uuid4().hex, "member_epoch": 0, **heartbeat.common_fields}
        for _ in members
    ]
    counts = [0] * len(members)

    def is_formed_after_heartbeats() -> bool:
        requests = [state if state["member_epoch"] else {**state, **heartbeat.join_fields} for state in states]
        responses = wire.call_all(members, heartbeat.api, heartbeat.version, requests)
        wire.check(responses)
        for index, (state, response) in enumerate(zip(states, responses, strict=True)):
            state["member_epoch"] = response.member_epoch
            count = heartbeat.accept(state, response)
            if count is not None:
                counts[index] = count
        return is_formed(counts)

    loads.wait_until(is_formed_after_heartbeats, what="the assignment", poll_s=0.5)
    leaves = [{**state, "member_epoch": -1} for state in states]
    wire.check(wire.call_all(members, heartbeat.api, heartbeat.version, leaves))


def _acls(work: Work, count: int) -> list[Sample]:
    """Each ACL has its own user. Half of them are for one topic each, and the others share a prefix."""
    acls = [_acl(number) for number in range(count)]
    tenth = acls[: max(1, count // 10)]
    topics = tuple(part("metadata", 4, "MetadataRequestTopic", name=f"events-{number}") for number in range(len(tenth)))
    everything = _filter_fields({**acls[0], "resource_name": None, "principal": None})
    everything["pattern_type_filter"] = PatternType.ANY
    samples: list[Sample] = []
    with _connect(work) as connection:
        with _measured(work, f"{count:,} ACLs, create", samples):
            _create_acls(connection, acls)
        with _measured(work, f"{count:,} ACLs, describe", samples):
            described = wire.call(connection, "describe_acls", 1, **everything)
        _expect(sum(len(resource.acls) for resource in described.resources), count, "ACLs")
        with _measured(work, f"{count:,} ACLs, authorize {len(topics):,} topics", samples):
            metadata = wire.call(connection, "metadata", 4, topics=topics, allow_auto_topic_creation=False)
        denials = sum(topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED for topic in metadata.topics)
        _expect(denials, len(topics), "denials")
        with _measured(work, f"{count:,} ACLs, add one", samples):
            _create_acls(connection, [_acl(count)])
        filters = tuple(part("delete_acls", 1, "DeleteAclsFilter", **_filter_fields(acl)) for acl in tenth)
        with _measured(work, f"{count:,} ACLs, delete {len(filters):,}", samples):
            deleted = wire.call(connection, "delete_acls", 1, filters=filters)
        _expect(sum(len(result.matching_acls) for result in deleted.filter_results), len(filters), "deleted ACLs")
    return samples


def _acl(number: int) -> dict[str, object]:
    is_prefixed = number % 2 == 0
    return {
        "resource_type": ResourceType.TOPIC,
        "resource_name": "events-" if is_prefixed else f"events-{number}",
        "resource_pattern_type": PatternType.PREFIXED if is_prefixed else PatternType.LITERAL,
        "principal": f"User:user-{number}",
        "host": "*",
        "operation": Operation.READ,
        "permission_type": Permission.ALLOW,
    }


def _filter_fields(acl: Mapping[str, object]) -> dict[str, object]:
    return {
        "resource_type_filter": acl["resource_type"],
        "resource_name_filter": acl["resource_name"],
        "pattern_type_filter": acl["resource_pattern_type"],
        "principal_filter": acl["principal"],
        "host_filter": acl["host"],
        "operation": acl["operation"],
        "permission_type": acl["permission_type"],
    }


def _create_acls(connection: socket.socket, acls: Iterable[Mapping[str, object]]) -> None:
    creations = tuple(part("create_acls", 1, "AclCreation", **acl) for acl in acls)
    wire.check(wire.call(connection, "create_acls", 1, creations=creations).results)


def _unclean_start(work: Work, batches: int, partitions: int = 1) -> list[Sample]:
    """Measures a start that has nothing but the batches, as after a power failure, and then one after an ordinary kill.

    There is no stall to measure, because a node serves no client before it has read its logs.
    """
    topic = work.topic(partitions)
    leaders = [(work.cluster.addresses[NODE], number) for number in range(partitions)]
    each = batches // partitions
    for leader in leaders:
        wire.one_record_requests([leader], topic, 1, 1)
    _kill_and_extend(work, topic, each)
    full_scan = _timed_start(work, f"full scan of {batches:,} batches", topic, partitions, each)

    for leader in leaders:
        wire.one_record_requests([leader], topic, LATER_BATCHES - 1, 20)  # it sends one more
    time.sleep(CHECKPOINT_SECONDS)
    work.cluster.kill(NODE)
    name = f"start after kill -9 with {batches:,} batches"
    return full_scan + _timed_start(work, name, topic, partitions, each + LATER_BATCHES)


def _timed_start(work: Work, name: str, topic: str, partitions: int, records_in_each: int) -> list[Sample]:
    began = time.monotonic()
    work.cluster.start_node(NODE)
    loads.wait_until(lambda: _is_listening(work), what="the node", timeout_s=SLOW_SECONDS_MAX)
    with _connect(work) as connection:
        loads.wait_until(lambda: bool(_end_offsets(connection, topic, partitions)), what="the partitions")
        _expect(sum(_end_offsets(connection, topic, partitions)), partitions * records_in_each, "records")
    return [
        Sample(f"{name}: duration", time.monotonic() - began, "s"),
        Sample(f"{name}: node", usage.processor_seconds(work.cluster.node_pids()), "CPU s"),
    ]


def _end_offsets(connection: socket.socket, topic: str, partitions: int) -> list[int]:
    """Returns the end offset of each partition, or an empty list if the node does not serve them all yet.

    A library would add its own pauses between attempts to the duration of a start.

    :raises ClientError: the node denies that the topic exists, which clients would not retry.
    """
    names = (part("metadata", 4, "MetadataRequestTopic", name=topic),)
    (known,) = wire.call(connection, "metadata", 4, topics=names, allow_auto_topic_creation=False).topics
    if known.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        raise loads.ClientError(f"the node does not know {topic} after its start")
    latest = tuple(
        part("list_offsets", 2, "ListOffsetsPartition", partition_index=number, timestamp=-1)
        for number in range(partitions)
    )
    topics = (part("list_offsets", 2, "ListOffsetsTopic", name=topic, partitions=latest),)
    (result,) = wire.call(connection, "list_offsets", 2, replica_id=-1, isolation_level=0, topics=topics).topics
    is_served = not any(partition.error_code for partition in result.partitions)
    return [partition.offset for partition in result.partitions] if is_served else []


def _recompression(work: Work, count: int) -> list[Sample]:
    """Small JSON records arrive in lz4 batches, and the topic stores them with gzip, which is the slowest codec."""
    _create(work, [NewTopic("events", 1, 1, config={"compression.type": "gzip"})])
    events = [json.dumps({"id": number, "page": "/cart", "trace": uuid.uuid4().hex}).encode() for number in range(5000)]
    settings = {"compression.type": "lz4", "linger.ms": 50, "queue.buffering.max.messages": count}
    producer = Producer({"bootstrap.servers": work.servers, **settings})
    samples: list[Sample] = []
    with _measured(work, f"recompress {count:,} records", samples):
        for event in itertools.islice(itertools.cycle(events), count):
            producer.produce("events", event)
        producer.flush(loads.WAIT_SECONDS_MAX)
    loads.check_count(work.servers, "events", 1, count)
    return samples


@contextmanager
def _measured(work: Work, name: str, samples: list[Sample]) -> Iterator[None]:
    """Adds the node's processor time during the block, and the longest wait of another client, to `samples`."""
    pids = work.cluster.node_pids()
    done = threading.Event()
    with _connect(work) as connection, ThreadPoolExecutor(1) as thread:
        stall = thread.submit(_longest_wait, connection, done)
        before = usage.processor_seconds(pids)
        try:
            yield
        finally:
            done.set()
        samples.append(Sample(f"{name}: node", usage.processor_seconds(pids) - before, "CPU s"))
        samples.append(Sample(f"{name}: stall", 1000 * stall.result(), "ms"))


def _longest_wait(connection: socket.socket, done: threading.Event) -> float:
    ping = wire.frame("api_versions", 0)
    longest = 0.0
    while True:
        began = time.monotonic()
        connection.sendall(ping)
        wire.read_frame(connection)
        longest = max(longest, time.monotonic() - began)
        if done.wait(PING_SECONDS):
            return longest


def _kill_and_extend(work: Work, topic: str, count: int) -> None:
    """Kills the node, and repeats the one-record batches of each partition's only segment until there are `count`."""
    work.cluster.kill(NODE)
    for segment in work.cluster.data_folder(NODE).glob(f"{topic}-*/*.log"):
        bodies = []
        with segment.open("r+b") as file:
            while prefix := file.read(_OFFSET_AND_LENGTH.size):
                _, length = _OFFSET_AND_LENGTH.unpack(prefix)
                bodies.append(file.read(length))
            for offset, body in zip(range(len(bodies), count), itertools.cycle(bodies)):
                file.write(_OFFSET_AND_LENGTH.pack(offset, len(body)) + body)  # the CRC does not cover the offset


def _wait_for_coordinator(work: Work) -> Any:
    """Returns the group's committed offsets as soon as its coordinator has loaded them."""
    with _connect(work) as connection:
        return wire.committed_offsets(connection, GROUP)


def _is_listening(work: Work) -> bool:
    try:
        with _connect(work) as connection:
            wire.call(connection, "api_versions", 0)
    except OSError:
        return False
    return True


def _connect(work: Work) -> socket.socket:
    return wire.connect(work.cluster.addresses[NODE])


def _create(work: Work, topics: list[NewTopic]) -> None:
    admin = loads.admin(work.servers)
    for created in admin.create_topics(topics).values():
        created.result()
    usage.wait_until_quiet(work.cluster.node_pids())


def _expect(found: int, expected: int, what: str) -> None:
    if found != expected:
        raise loads.ClientError(f"there are {found:,} {what} instead of {expected:,}")
