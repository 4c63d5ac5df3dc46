"""What one line of docs/reference/access-by-request.md stands for: a request, and exactly the rights that it needs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Set
from dataclasses import dataclass
from typing import Any, Final, NamedTuple
from uuid import UUID

from klamm.cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from klamm.proto.errors import ErrorCode

NO_LOGIN: Final = "no login"
WRONG_PASSWORD: Final = "wrong password"
NO_RIGHT: Final = "no right"
ABSENT: Final = "no right, unknown name"
ALL_RIGHTS: Final = "with the rights"

UNUSED_ID: Final = UUID("6ba7b810-9dad-41d1-80b4-00c04fd430c8")
"""Of no topic, and of no client."""

ANSWERED: Final = "answered"
CLOSED: Final = "closed"
LEFT_OUT: Final = "left out"
"""The response has no error, and does not name what the client may not see."""

Outcomes = Mapping[str, Mapping[str, str]]
"""What came back, by the name of the row and then by the state of the client, such as `NO_LOGIN`."""

_RESOURCES: Final = {
    ResourceType.TOPIC: "topic",
    ResourceType.GROUP: "group",
    ResourceType.CLUSTER: "cluster",
    ResourceType.TRANSACTIONAL_ID: "transactional id",
}


class Right(NamedTuple):
    """One ACL, for the resource that is named after the row."""

    operation: Operation
    resource_type: ResourceType

    def __str__(self) -> str:
        operation = "".join(word.capitalize() for word in self.operation.name.split("_"))
        return f"{operation} on the {_RESOURCES[self.resource_type]}"

    def resource_name(self, row: Row) -> str:
        return CLUSTER_NAME if self.resource_type is ResourceType.CLUSTER else row.name


@dataclass(frozen=True, slots=True)
class Resources:
    """What a request is about. Every row has its own, so that no request changes what another one finds."""

    name: str  # of a topic with one partition, of a group with a committed offset, and of a transactional id
    topic_id: UUID
    producer_id: int
    producer_epoch: int


NOTHING: Final = Resources("absent", UNUSED_ID, 5, 0)
"""For `ABSENT`: what nobody has created."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A request that is valid and does no harm."""

    api: str  # kio's name of the API, or the name of the gRPC method
    case: str = ""  # tells the rows of an API from each other
    rights: tuple[Right, ...] = ()
    request: Callable[[Resources], Any]
    version: int | None = None  # None: the newest one that Klamm supports
    is_of_share_group: bool = False  # its group is a share group with a member, and has no committed offset
    is_of_empty_share_group: bool = False  # its group is a share group with a start offset and no member
    lists: bool = False  # its response leaves out what the client may not see
    has_topic: bool = True  # False: the topic does not exist yet

    @property
    def name(self) -> str:
        """Identifies the row, and is a valid name for topics, groups and users."""
        return "-".join((self.api, *self.case.replace(",", "").split()))

    @property
    def states(self) -> tuple[str, ...]:
        """Every state in which the request is sent, in the order of the page."""
        return (NO_LOGIN, WRONG_PASSWORD, *(state for state, _ in self.rights_by_state()))

    def rights_by_state(self) -> Iterator[tuple[str, tuple[Right, ...]]]:
        """The states of a client that has logged in, with its rights. Each right is left out once.

        The state with all rights is the last one: only its request may change something.
        """
        yield NO_RIGHT, ()
        if self.rights:
            yield ABSENT, ()
        if len(self.rights) > 1:
            for missing in self.rights:
                yield without(missing), tuple(right for right in self.rights if right != missing)
        if self.rights:
            yield ALL_RIGHTS, self.rights


def without(right: Right) -> str:
    """The state of a client that has all rights but this one."""
    return f"without {right}"


CLUSTER_ACTION: Final = Right(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
ALTER_CLUSTER: Final = Right(Operation.ALTER, ResourceType.CLUSTER)
ALTER_CLUSTER_CONFIGS: Final = Right(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
DESCRIBE_CLUSTER: Final = Right(Operation.DESCRIBE, ResourceType.CLUSTER)
DESCRIBE_CLUSTER_CONFIGS: Final = Right(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
IDEMPOTENT_WRITE: Final = Right(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)

ALTER_TOPIC: Final = Right(Operation.ALTER, ResourceType.TOPIC)
ALTER_TOPIC_CONFIGS: Final = Right(Operation.ALTER_CONFIGS, ResourceType.TOPIC)
CREATE_TOPIC: Final = Right(Operation.CREATE, ResourceType.TOPIC)
DELETE_TOPIC: Final = Right(Operation.DELETE, ResourceType.TOPIC)
DESCRIBE_TOPIC: Final = Right(Operation.DESCRIBE, ResourceType.TOPIC)
DESCRIBE_TOPIC_CONFIGS: Final = Right(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC)
READ_TOPIC: Final = Right(Operation.READ, ResourceType.TOPIC)
WRITE_TOPIC: Final = Right(Operation.WRITE, ResourceType.TOPIC)

ALTER_GROUP_CONFIGS: Final = Right(Operation.ALTER_CONFIGS, ResourceType.GROUP)
DELETE_GROUP: Final = Right(Operation.DELETE, ResourceType.GROUP)
DESCRIBE_GROUP: Final = Right(Operation.DESCRIBE, ResourceType.GROUP)
DESCRIBE_GROUP_CONFIGS: Final = Right(Operation.DESCRIBE_CONFIGS, ResourceType.GROUP)
READ_GROUP: Final = Right(Operation.READ, ResourceType.GROUP)

DESCRIBE_ID: Final = Right(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID)
WRITE_ID: Final = Right(Operation.WRITE, ResourceType.TRANSACTIONAL_ID)


def names_of(errors: Set[int]) -> str:
    """The names of Kafka's errors, in a fixed order."""
    return ", ".join(
        sorted(known.name if (known := ErrorCode.of(each)) == each else f"error {each}" for each in errors)
    )
