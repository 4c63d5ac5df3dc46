"""`kafka-topics`."""

import argparse
import base64
import logging
import re
from collections.abc import Sequence
from datetime import timedelta
from typing import Final

from kio.schema.create_partitions.v2.request import CreatePartitionsRequest, CreatePartitionsTopic
from kio.schema.create_partitions.v2.response import CreatePartitionsResponse
from kio.schema.create_topics.v5 import request as creation
from kio.schema.create_topics.v5.response import CreateTopicsResponse
from kio.schema.delete_topics.v5.request import DeleteTopicsRequest
from kio.schema.delete_topics.v5.response import DeleteTopicsResponse
from kio.schema.errors import ErrorCode
from kio.schema.metadata.v12.response import MetadataResponsePartition, MetadataResponseTopic
from kio.schema.types import BrokerId, TopicName
from kio.static.primitive import i16, i32, i32Timedelta

from ....kafka_client.client_settings import ClientSettings
from ....kafka_client.connection import Connection, check, connect
from ....proto.errors import KafkaConfigurationError, KafkaError, UnknownTopicOrPartitionError
from ..first_topics import FirstTopic
from .configs import changed_settings
from .options import add_connection_options, pairs, settings_from

logger = logging.getLogger(__name__)

_BROKERS_WAIT_MS: Final = 600_000  # as in wurstmeister's image
_DEFAULT: Final = -1
"""The number of partitions or replicas that the cluster gives to a topic."""
_TIMEOUT: Final = i32Timedelta.parse(timedelta(seconds=60))


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Create, list, describe, enlarge and delete topics."""
    add_connection_options(parser)
    actions = parser.add_mutually_exclusive_group(required=True)
    for action in (_create, _list, _describe, _alter, _delete):
        actions.add_argument(action.__name__.replace("_", "--"), action="store_const", const=action, dest="action")
    parser.add_argument("--topic", action="append", default=[], help="a regular expression, except with --create")
    parser.add_argument("--partitions", type=_partitions, default=_DEFAULT)
    parser.add_argument("--replication-factor", type=_replicas, default=_DEFAULT)
    parser.add_argument("--replica-assignment", type=_assignment, default=(), metavar="1:2,2:3")
    parser.add_argument("--config", action="append", default=[], metavar="KEY=VALUE", help="can be repeated")
    for flag in ("if-exists", "if-not-exists", "exclude-internal"):
        parser.add_argument(f"--{flag}", action="store_true")
    for flag in ("under-replicated-partitions", "unavailable-partitions"):
        parser.add_argument(f"--{flag}", action="store_true", help="describe only these")
    given = parser.parse_args(arguments)
    if given.action in (_create, _alter, _delete) and not given.topic:
        parser.error("--topic is missing")
    if given.action is _alter and (given.partitions == _DEFAULT or given.config or given.replica_assignment):
        parser.error("--alter takes only --partitions; kafka-configs changes settings")
    with connect(settings_from(given)) as connection:
        given.action(connection, given)


def create_first_topics(topics: Sequence[FirstTopic], server: str | None) -> None:
    """Creates the missing topics through the node's own listener `server`, and logs any failure.

    It waits for the brokers that they need.
    """
    for name, partitions, replicas, policy in sorted(topics, key=lambda topic: topic.replicas):
        shape = {"partitions": i32(partitions), "replication_factor": i16(replicas), "replica_assignment": ()}
        config = [f"cleanup.policy={policy}"] if policy else []
        try:
            if server is None:
                raise KafkaConfigurationError("all listeners are protected; use kafka-topics with --command-config")
            with connect(ClientSettings.at(server), brokers=replicas, wait_ms=_BROKERS_WAIT_MS) as connection:
                _create(connection, argparse.Namespace(topic=[name], config=config, if_not_exists=True, **shape))
        except (KafkaError, OSError) as error:
            logger.error("The topic %s of CREATE_TOPICS is not created: %s", name, error)


def _assignment(text: str) -> tuple[creation.CreatableReplicaAssignment, ...]:
    return tuple(
        creation.CreatableReplicaAssignment(
            partition_index=i32(index), broker_ids=tuple(BrokerId(int(broker_id)) for broker_id in replicas.split(":"))
        )
        for index, replicas in enumerate(text.split(","))
    )


def _create(connection: Connection, given: argparse.Namespace) -> None:
    configs = (creation.CreatableTopicConfig(name=name, value=value) for name, value in pairs(given.config).items())
    shared = {"assignments": given.replica_assignment, "configs": tuple(configs)}
    topics = tuple(
        creation.CreatableTopic(
            name=TopicName(name), num_partitions=given.partitions, replication_factor=given.replication_factor, **shared
        )
        for name in given.topic
    )
    for result in connection.call(creation.CreateTopicsRequest(topics=topics), CreateTopicsResponse).topics:
        if not (given.if_not_exists and result.error_code is ErrorCode.topic_already_exists):
            check(result)
            print(f"Created topic {result.name}.")


def _list(connection: Connection, given: argparse.Namespace) -> None:
    for topic in _chosen(connection, given, may_be_none=True):
        print(topic.name)


def _describe(connection: Connection, given: argparse.Namespace) -> None:
    topics = _chosen(connection, given)
    shows_all = not (given.under_replicated_partitions or given.unavailable_partitions)
    settings = changed_settings(connection, [str(topic.name) for topic in topics]) if shows_all else {}
    for topic in topics:
        if shows_all:
            topic_id = base64.urlsafe_b64encode(topic.topic_id.bytes if topic.topic_id else b"").decode().rstrip("=")
            print(
                f"Topic: {topic.name}\tTopicId: {topic_id}\tPartitionCount: {len(topic.partitions)}\t"
                f"ReplicationFactor: {len(topic.partitions[0].replica_nodes)}\tConfigs: {settings[str(topic.name)]}"
            )
        for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index):
            if shows_all or _is_wanted(partition, given):
                replicas, isr = (",".join(map(str, ids)) for ids in (partition.replica_nodes, partition.isr_nodes))
                print(
                    f"\tTopic: {topic.name}\tPartition: {partition.partition_index}\t"
                    f"Leader: {'none' if partition.leader_id < 0 else partition.leader_id}\t"
                    f"Replicas: {replicas}\tIsr: {isr}"
                )


def _is_wanted(partition: MetadataResponsePartition, given: argparse.Namespace) -> bool:
    lacks_replica = len(partition.isr_nodes) < len(partition.replica_nodes)
    return bool(
        (given.under_replicated_partitions and lacks_replica)
        or (given.unavailable_partitions and partition.leader_id < 0)
    )


def _alter(connection: Connection, given: argparse.Namespace) -> None:
    topics = tuple(
        CreatePartitionsTopic(name=TopicName(topic.name), count=given.partitions, assignments=None)
        for topic in _chosen(connection, given)
    )
    request = CreatePartitionsRequest(topics=topics, timeout=_TIMEOUT, validate_only=False)
    for result in connection.call(request, CreatePartitionsResponse).results if topics else ():
        check(result, result.name)


def _delete(connection: Connection, given: argparse.Namespace) -> None:
    # A pattern such as .* must not delete internal topics, which hold the offsets of all groups.
    topics = _chosen(connection, given)
    names = tuple(TopicName(topic.name) for topic in topics if not topic.is_internal or topic.name in given.topic)
    request = DeleteTopicsRequest(topic_names=names, timeout=_TIMEOUT)
    for result in connection.call(request, DeleteTopicsResponse).responses if names else ():
        check(result, result.name)


def _chosen(
    connection: Connection, given: argparse.Namespace, *, may_be_none: bool = False
) -> list[MetadataResponseTopic]:
    """Returns the topics that --topic matches, by default all. As in Kafka, a comma means "or"."""
    text = ",".join(text.strip("'\" ") for text in given.topic)
    try:
        pattern = re.compile(text.replace(",", "|") if given.topic else ".*")
    except re.error as error:
        raise KafkaConfigurationError(f"--topic {text}: {error}") from None
    topics = [
        topic
        for topic in connection.metadata(every_topic=True).topics
        if pattern.fullmatch(str(topic.name)) and not (given.exclude_internal and topic.is_internal)
    ]
    if given.topic and not (topics or given.if_exists or may_be_none):
        raise UnknownTopicOrPartitionError(f"Topic '{text}' does not exist")
    return sorted(topics, key=lambda topic: str(topic.name))


def _partitions(text: str) -> i32:
    return i32(int(text))


def _replicas(text: str) -> i16:
    return i16(int(text))
