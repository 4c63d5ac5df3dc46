"""Extends the ACLs of a topic to the topics in which brokers keep copies of its records. Pure.

It also protects the groups in which `klamm migrate` keeps its state.
"""

from __future__ import annotations

from typing import Final

from ...proto.copies import COPY_OF, FOR_DELAYS
from ...proto.copy_notes import changes_copier_state
from ...proto.delays import SUFFIXES
from ..dead_letter_topic import dead_letter_sources
from ..delay_topics import target_name, target_of
from ..image import MetadataImage
from .acls import CLUSTER_NAME, Operation, ResourceType
from .audit_trail import Question
from .authorization import Authorization

_ON_RECORDS: Final = (Operation.READ, Operation.WRITE, Operation.DELETE)
"""For an inbox or a ladder, only an ACL of its topic can allow these."""


def is_allowed(question: Question, image: MetadataImage, authorization: Authorization) -> bool:
    """Decides like `Authorization.allows`, but lets inboxes, ladders and dead letters follow their topics."""
    rules = image.access_rules
    if changes_copier_state(question.operation, question.resource_type, question.name):
        on_cluster = question._replace(operation=Operation.ALTER, resource_type=ResourceType.CLUSTER, name=CLUSTER_NAME)
        return authorization.allows(rules, *question) and authorization.allows(rules, *on_cluster)

    is_checked = authorization.enabled and question.principal not in authorization.super_users
    if not is_checked or question.resource_type is not ResourceType.TOPIC:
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


def _main_topic(image: MetadataImage, name: str) -> str:
    """Returns the topic of an inbox or a ladder, also on a standby, and any other name as it is."""
    if name.endswith(SUFFIXES) and image.topic_overrides(name).get(COPY_OF, "").endswith(FOR_DELAYS):
        return target_name(name)
    return target_of(image, name) or name
