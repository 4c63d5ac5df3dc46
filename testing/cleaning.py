"""Removes what a test has left in a cluster: open transactions, groups, topics, and the rules that it changed."""

import contextlib
import warnings
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from ..client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, NewTopic
from ..proto.delays import BINDING
from ..proto.errors import (
    GroupIdNotFoundError,
    NonEmptyGroupError,
    TopicAlreadyExistsError,
    UnknownMemberIdError,
    UnknownTopicOrPartitionError,
)
from ..proto.identifiers import TopicPartition
from .cluster_rules import Rules, read_rules, restore_rules
from .kit_client import CHANGE_TIMEOUT_MS, KitClient
from .topic import ensure_topic
from .waiting import wait_for

if TYPE_CHECKING:
    from ..client.admin import Admin
    from ..client.structs import TopicInfo
    from .options import TopicOptions

_REMOVALS_MAX: Final = 3
"""How many times the members of a group are removed before they count as still running."""


@dataclass(frozen=True, slots=True, eq=False)
class Kept:
    """A snapshot of what the cluster had at one moment. Cleaning leaves it in place."""

    topics: frozenset[str] = frozenset()
    groups: frozenset[str] = frozenset()
    rules: Rules = field(default_factory=Rules)


@dataclass(slots=True)
class Baseline:
    """What a cluster has between two tests."""

    kept: list[Kept]
    """Only the last snapshot applies. The first one describes the new cluster."""
    empty_topics: dict[str, NewTopic] = field(default_factory=dict)
    """The topics that exist, without records, at the start of each test."""


def create_first_topics(client: KitClient, topics: Collection[TopicOptions]) -> dict[str, NewTopic]:
    """Creates the topics of `klamm_topics` in a new cluster. Returns them, for `Baseline.empty_topics`.

    :raises KafkaError: a name or a setting is not valid
    :raises ValueError: a number is less than 1
    """
    for topic in topics:
        replicas = topic.replicas and min(topic.replicas, len(client.cluster.layout.brokers))
        ensure_topic(client, topic.name, topic.partitions, replicas, topic.settings)
    return present_topics(client) if topics else {}


def present_topics(client: KitClient) -> dict[str, NewTopic]:
    """Returns the descriptions from which the topics that exist now can be created again."""
    return wait_for(lambda: shapes(client.admin, user_topics(client)), "the list of topics")


def snapshot(client: KitClient, baseline: Baseline) -> Kept:
    """Returns what the cluster has now, without the topics that begin each test empty."""
    topics = frozenset(topic.name for topic in user_topics(client)) - baseline.empty_topics.keys()
    return Kept(topics, frozenset(group_ids(client.admin)), read_rules(client))


def clean(client: KitClient, baseline: Baseline) -> None:
    """Brings the cluster back to the baseline. Warns of consumers that still run."""
    wait_for(lambda: restore_rules(client, baseline.kept[-1].rules), "settings and permissions to be restored")
    wait_for(lambda: _abort_transactions(client), "open transactions to end")
    for name in sorted(wait_for(lambda: group_ids(client.admin), "the list of groups") - baseline.kept[-1].groups):
        if not wait_for(partial(_delete_group, client.admin, name), f"group {name!r} to be deleted"):
            warnings.warn(f"a consumer of group {name!r} is still running: close it in the test", stacklevel=1)
    if wait_for(lambda: _restore_topics(client, baseline), "topics to be deleted"):
        client.await_metadata()


def user_topics(client: KitClient) -> list[TopicInfo]:
    """Returns all topics but those of the brokers, such as __consumer_offsets, and that of the cluster's schema
    registry.
    """
    topics = client.admin.describe_topics()
    # Checked each time, because the registry may have started since.
    of_registry = SCHEMAS_TOPIC if client.cluster.layout.registries else None
    return [topic for topic in topics if not topic.is_internal and topic.name != of_registry]


def group_ids(admin: Admin) -> set[str]:
    """Returns the names of all groups."""
    return {group.group_id for group in admin.list_consumer_groups(complete=True)}


def shapes(admin: Admin, topics: Collection[TopicInfo]) -> dict[str, NewTopic]:
    """Returns the descriptions from which these topics can be created again."""
    resources = [ConfigResource(ConfigResourceType.TOPIC, topic.name) for topic in topics]
    configs = admin.describe_configs(resources, only_own=True)
    return {
        topic.name: NewTopic(
            topic.name,
            len(topic.partitions),
            len(topic.partitions[0].replicas),
            topic_configs={entry.name: entry.value for entry in configs[resource]},
        )
        for topic, resource in zip(topics, resources, strict=True)
    }


def _abort_transactions(client: KitClient) -> object:
    client.admin.fence_producers(
        transaction.transactional_id for transaction in client.admin.list_transactions(("Ongoing",))
    )
    return client.look_for_markers()


def _delete_group(admin: Admin, name: str) -> bool:
    """Deletes a group, after removing members whose consumers the test has not closed. Returns False if they keep
    coming back.
    """
    for _ in range(_REMOVALS_MAX):
        try:
            admin.delete_consumer_groups([name])
        except GroupIdNotFoundError:  # it had no offsets, and ended with its last member
            return True
        except NonEmptyGroupError:
            with contextlib.suppress(GroupIdNotFoundError, UnknownMemberIdError):  # a member was just leaving
                admin.remove_members_from_consumer_group(name)
        else:
            return True
    return False


def _restore_topics(client: KitClient, baseline: Baseline) -> bool:
    """Deletes and recreates topics to match the baseline. Returns False if there was nothing to do."""
    admin = client.admin
    kept = baseline.kept[-1].topics
    empty = baseline.empty_topics
    topics = user_topics(client)
    # An inbox and a ladder are bound to the id of their topic, so they are set up again with it.
    lasting = {name for name, topic in empty.items() if BINDING in topic.topic_configs}
    lasting |= {topic.name for topic in topics if topic.name in kept and topic.delays_for}
    bound = {name: main for name in lasting if (main := name.rpartition(".")[0]) in empty}
    present = [topic for topic in topics if topic.name not in kept - bound.keys()]
    unused = _unused(client, [topic for topic in present if topic.name in empty.keys() - bound], empty)
    doomed = [topic.name for topic in present if topic.name not in unused]
    missing = [topic for name, topic in empty.items() if name not in unused | bound.keys()]
    if doomed:
        with contextlib.suppress(UnknownTopicOrPartitionError):
            admin.delete_topics(doomed, CHANGE_TIMEOUT_MS)
    if missing:
        try:
            admin.create_topics(missing, CHANGE_TIMEOUT_MS)
        except TopicAlreadyExistsError:  # a producer that outlives the test has created the topic first
            client.await_metadata()
            for topic in missing:
                ensure_topic(client, topic.name, topic.num_partitions, None, topic.topic_configs)
    for name in set(bound.values()):
        client.await_metadata()
        admin.ensure_delays(name)
    return bool(doomed or missing or bound)


def _unused(client: KitClient, topics: Collection[TopicInfo], wanted: Mapping[str, NewTopic]) -> set[str]:
    """Returns the topics that need not be recreated, because they are still empty and unchanged."""
    present = shapes(client.admin, topics)
    return {
        topic.name
        for topic in topics
        if present[topic.name] == wanted[topic.name]
        and not any(client.bounds(TopicPartition(topic.name, p.partition)).log_end_offset for p in topic.partitions)
    }
