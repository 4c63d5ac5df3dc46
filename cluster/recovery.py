"""The record of the last `klamm recover` in the metadata (rule 43). Pure."""

from dataclasses import dataclass, replace
from typing import Final

from ..proto.metadata_pb2 import MetadataRecord, RecoveryRecord
from .security.acls import (
    ANYTHING,
    CLUSTER_NAME,
    EVERYBODY,
    AccessControlEntry,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)

KEEP_EVERYTHING: Final = {"cleanup.policy": "delete", "retention.bytes": "-1", "retention.ms": "-1"}
"""A topic whose settings may be lost gets these, so that it deletes and compacts nothing."""

DENY_EVERYTHING: Final = tuple(
    AccessControlEntry(kind, PatternType.LITERAL, name, EVERYBODY, ANYTHING, Operation.ALL, Permission.DENY)
    for kind, name in (
        (ResourceType.CLUSTER, CLUSTER_NAME),
        (ResourceType.TOPIC, ANYTHING),
        (ResourceType.GROUP, ANYTHING),
        (ResourceType.TRANSACTIONAL_ID, ANYTHING),
    )
)
"""A cluster whose ACLs may be lost gets these, so that only super users may do anything."""


@dataclass(frozen=True, slots=True)
class Recovery:
    """The default is that of a cluster that was never recovered."""

    offset: int = 0  # where the metadata log began again
    unset_topics: frozenset[str] = frozenset()  # they got KEEP_EVERYTHING, and nobody has set one of these keys since
    closed_access: bool = False  # it added DENY_EVERYTHING

    @classmethod
    def from_record(cls, record: RecoveryRecord) -> Recovery:
        return cls(record.offset, frozenset(record.unset_topics), record.closed_access)

    def to_record(self) -> MetadataRecord:
        return MetadataRecord(
            recovery=RecoveryRecord(
                offset=self.offset, unset_topics=sorted(self.unset_topics), closed_access=self.closed_access
            )
        )

    def without(self, topic: str) -> Recovery:
        """Returns the state after a topic was set again, or deleted."""
        return replace(self, unset_topics=self.unset_topics - {topic}) if topic in self.unset_topics else self
