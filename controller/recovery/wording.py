"""Tells the operator what a recovery will do. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from ...cluster.recovery import KEEP_EVERYTHING
from ...proto.recovery_pb2 import Survey
from ..decisions.election import TopicRules
from .plan import RecoveryPlan

_NAMES_SHOWN: Final = 20


def describe_plan(plan: RecoveryPlan, survey: Survey, voters: Sequence[int]) -> list[str]:
    """Returns one paragraph for each thing that the operator should know. `voters` are the controllers afterwards."""
    image = plan.state.image
    base = plan.base
    topics = plan.topics
    lines = [f"Cluster {image.cluster_id}, topics: {len(image.topics)}, partitions: {image.partition_count}."]
    lines += [
        f"Controller {controller.controller_id}: {controller.damage}."
        for controller in survey.controllers
        if controller.damage
    ]
    lines.append(
        f"The metadata come from {base.source}, up to offset {base.image.end_offset}."
        if base.source
        else "No metadata were found. All topics are taken from the brokers' logs; users, ACLs, quotas and "
        "the settings of the cluster, of brokers and of groups are lost."
    )
    lines.append(f"The folders of these brokers were read: {_listed(plan.surveyed_brokers)}.")
    if plan.missing_brokers or not base.source:
        missing = f"the brokers {_listed(plan.missing_brokers)}" if base.source else "other brokers, if there are any"
        lines.append(
            f"NOT read: the folders of {missing}. Records and topics that only they have will be missing. Unless they "
            "are lost, add them with --report."
        )
    if incomplete := sorted(broker.broker_id for broker in survey.brokers if broker.lacks_log_dir):
        lines.append(
            f"NOT read: a log directory of the brokers {_listed(incomplete)}. Records, replicas and topics that only "
            "these directories have may be missing. Unless their disks are lost, mount them and begin again, with new "
            "reports."
        )
    for names, what in (
        (topics.adopted, "Topics that only the logs know are adopted"),
        (topics.grown, "Partitions that only the logs know are adopted"),
        (topics.moved, "Replicas have moved, and stay where they are now"),
        (topics.not_found, "No log was found of these partitions"),
        (topics.waiting, "These partitions wait for brokers or disks that were not read, or for an unclean election"),
        (topics.left_out, "These logs belong to no replica any more, and their brokers set them aside"),
    ):
        if names:
            lines.append(f"{what}: {_listed(names)}.")
    if topics.adopted or topics.grown:
        lines.append(
            "An adopted partition gets only the brokers that have its log as replicas, which may be fewer than it had. "
            "Check that with `klamm topics describe` after the start, and add the missing replicas."
        )
    if stalled := _without_enough_replicas(plan):
        lines.append(
            f"Too few replicas are left for min.insync.replicas of these topics: {_listed(stalled)}. Until new brokers "
            "have copied them, writes with acks=all fail, and consumers and backups may wait. To go on with fewer "
            "copies, run `klamm topics alter TOPIC --config min.insync.replicas=1` after the start."
        )
    lines += _doubts(plan)
    lines.append(
        f"Leader epochs go on from {image.first_leader_epoch}, producer ids from {image.next_producer_id}, and broker "
        f"epochs from {image.end_offset}. Each partition gets a leader after the logs of its replicas are compared."
    )
    if base.image.metadata_version < image.metadata_version:
        lines.append(f"metadata.version becomes {image.metadata_version}, so all nodes need this version of Klamm.")
    lines.append(f"The quorum will consist of these controllers: {_listed(voters)}. Their old files are kept.")
    return lines


def _without_enough_replicas(plan: RecoveryPlan) -> list[str]:
    """Describes the topics that have too few replicas left.

    The high watermark of these topics cannot move, so what a killed broker had not checkpointed stays hidden.
    """
    rules = TopicRules(plan.state.image)
    missing = set(plan.missing_brokers)
    if not missing:
        return []
    stalled = set()
    for topic, partition in plan.state.image.partitions():
        remaining = len(set(partition.replicas) - missing)
        needed = rules.of(topic.name).effective_min_insync_replicas(len(partition.replicas))
        if 0 < remaining < needed:
            stalled.add(topic.name)
    return sorted(stalled)


def _doubts(plan: RecoveryPlan) -> Iterator[str]:
    old = plan.base.image
    recovery = plan.state.image.recovery
    if recovery.unset_topics:
        yield (
            "These topics may have lost settings, so they delete and compact nothing until you set them again: "
            f"{_listed(sorted(recovery.unset_topics))}."
        )
    for name in sorted(recovery.unset_topics - old.recovery.unset_topics):
        if before := [f"{key}={value}" for key, value in old.topic_overrides(name).items() if key in KEEP_EVERYTHING]:
            yield f"The last known settings of {name} were {', '.join(before)}."
    if not plan.base.has_all_settings and old.scram_credentials:
        yield "Users that were deleted since, and old passwords, may be valid again. Check `klamm users list`."
    if recovery.closed_access:
        yield (
            "ACLs may be lost or outdated, so entries are added that deny everything to User:*. A super user must "
            "check the ACLs, and remove these entries. If none can log in, give one a password with --add-scram."
        )


def _listed(names: Iterable[object]) -> str:
    texts = list(map(str, names))
    more = len(texts) - _NAMES_SHOWN
    return ", ".join(texts[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
