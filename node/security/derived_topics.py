"""Extends the ACLs of a topic to the topics in which brokers keep copies of its records. Pure.

It also protects the resources in which Klamm's own tools keep their state (`tool_state.py`).
"""

from typing import Final

from ...cluster.dead_letter_topic import dead_letter_sources
from ...cluster.delay_topics import target_name, target_of
from ...cluster.image import MetadataImage
from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...cluster.security.tool_state import Guard, guard_of
from ...proto.copies import COPY_OF, FOR_DELAYS
from ...proto.delays import SUFFIXES
from .audit_trail import Question
from .authorization import Authorization

_ON_RECORDS: Final = (Operation.READ, Operation.WRITE, Operation.DELETE)
"""For an inbox or a ladder, only an ACL of its topic can allow these."""


def is_allowed(question: Question, image: MetadataImage, authorization: Authorization) -> bool:
    """Decides like `Authorization.allows`, but lets inboxes, ladders and dead letters follow their topics."""
    rules = image.access_rules
    if not authorization.enabled or question.principal in authorization.super_users:
        return True
    if not _passes_guard(question, image, authorization):
        return False
    if question.resource_type is not ResourceType.TOPIC:
        return authorization.allows(rules, *question)

    main_topic = _main_topic(image, question.name)
    names = {question.name, main_topic}
    if question.operation is Operation.READ:
        names.update(dead_letter_sources(image, main_topic))
    if any(rules.denies(*question._replace(name=name)) for name in names):
        return False
    if authorization.allows(rules, *question._replace(name=main_topic)):
        return True
    return question.operation not in _ON_RECORDS and rules.allows(*question)


def _passes_guard(question: Question, image: MetadataImage, authorization: Authorization) -> bool:
    """Returns False if the operation changes the state of a tool, and the usual permission is not enough for that."""
    rules = image.access_rules
    guard = guard_of(question.operation, question.resource_type, question.name, image)
    if guard is Guard.NONE or (guard is Guard.BY_NAME and not rules.allows_only_by_wildcard(*question)):
        return True
    on_cluster = question._replace(operation=Operation.ALTER, resource_type=ResourceType.CLUSTER, name=CLUSTER_NAME)
    return authorization.allows(rules, *on_cluster)


def _main_topic(image: MetadataImage, name: str) -> str:
    """Returns the topic of an inbox or a ladder, also on a standby, and any other name as it is."""
    if name.endswith(SUFFIXES) and image.topic_overrides(name).get(COPY_OF, "").endswith(FOR_DELAYS):
        return target_name(name)
    return target_of(image, name) or name
