"""Filters the problems of a cluster by what one client may see. Pure."""

from collections.abc import Callable

from ...cluster.image import MetadataImage, TopicImage
from ...node.problems import GROUP_ID_LENGTH_MAX, LARGEST_TOPICS
from ...proto.broker_pb2 import HiddenTopics
from ...proto.identifiers import NONE_ID
from ...proto.problems_pb2 import Problem, ProblemReport


def hide_topics(report: ProblemReport, sees_topic: Callable[[str], bool] | None) -> None:
    """Removes all that tells of topics which the client may not describe. None: it may describe all.

    The problem itself stays, or the cluster would look healthy. Its message goes, because it may name the topic.
    """
    if sees_topic is None:
        return
    for problem in (*report.problems, *report.events):
        if problem.topic and not sees_topic(problem.topic):
            problem.topic = problem.group_id = ""
            problem.message = _hidden_message(problem, "topic")
            problem.partition = problem.first_offset = problem.end_offset = NONE_ID
        message, _, largest = problem.message.partition(LARGEST_TOPICS)
        if largest and not all(map(sees_topic, largest.removesuffix(".").split(", "))):
            problem.message = message


def hide_groups(report: ProblemReport, sees_group: Callable[[str], bool] | None) -> None:
    """Removes all that tells of groups which the client may not describe, as `hide_topics` does for topics."""
    if sees_group is None:
        return
    for problem in (*report.problems, *report.events):
        may_be_truncated = len(problem.group_id) >= GROUP_ID_LENGTH_MAX  # then the permission cannot be checked
        if problem.group_id and (may_be_truncated or not sees_group(problem.group_id)):
            problem.group_id = ""
            problem.message = _hidden_message(problem, "group")


def _hidden_message(problem: Problem, resource: str) -> str:
    """Names the kind of problem, which is all that a user for monitoring has to go by."""
    return f"It reports {problem.traits.name} for a {resource} that you may not describe. Ask a user who may."


def count_hidden_topic(hidden: HiddenTopics, image: MetadataImage, topic: TopicImage) -> None:
    """Adds a topic that the client may not describe to the counts, which tell its health and not its name."""
    hidden.total += 1
    hidden.under_replicated += topic.is_under_replicated
    hidden.offline += any(partition.leader is None for partition in topic.partitions)
    hidden.under_min_isr += bool(image.under_min_isr(topic))
