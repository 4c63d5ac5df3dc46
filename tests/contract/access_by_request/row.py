"""One line of docs/contributing/access-by-request.md: a request, and exactly the permissions that it needs."""

from collections.abc import Callable, Iterator, Mapping, Set
from dataclasses import dataclass
from typing import Any, Final, NamedTuple
from uuid import UUID

from klamm.cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from klamm.proto.errors import ErrorCode

NO_LOGIN: Final = "no login"
WRONG_PASSWORD: Final = "wrong password"
NO_PERMISSION: Final = "no permission"
ABSENT: Final = "no permission, unknown name"
ALL_PERMISSIONS: Final = "with the permissions"

UNUSED_ID: Final = UUID("6ba7b810-9dad-41d1-80b4-00c04fd430c8")
"""Of no topic, and of no client."""

ANSWERED: Final = "answered"
CLOSED: Final = "closed"
LEFT_OUT: Final = "left out"
"""The response has no error, and does not name what the client may not see."""

type Outcomes = Mapping[str, Mapping[str, str]]
"""What came back, by the name of the row and then by the state of the client, such as `NO_LOGIN`."""

_RESOURCES: Final = {
    ResourceType.TOPIC: "topic",
    ResourceType.GROUP: "group",
    ResourceType.CLUSTER: "cluster",
    ResourceType.TRANSACTIONAL_ID: "transactional id",
}


class RequiredPermission(NamedTuple):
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
    permissions: tuple[RequiredPermission, ...] = ()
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
        return (NO_LOGIN, WRONG_PASSWORD, *(state for state, _ in self.permissions_by_state()))

    def permissions_by_state(self) -> Iterator[tuple[str, tuple[RequiredPermission, ...]]]:
        """The states of a client that has logged in, with its permissions. Each permission is left out once.

        The state with all permissions is the last one: only its request may change something.
        """
        yield NO_PERMISSION, ()
        if self.permissions:
            yield ABSENT, ()
        if len(self.permissions) > 1:
            for missing in self.permissions:
                yield without(missing), tuple(permission for permission in self.permissions if permission != missing)
        if self.permissions:
            yield ALL_PERMISSIONS, self.permissions


def without(permission: RequiredPermission) -> str:
    """The state of a client that has all permissions but this one."""
    return f"without {permission}"


CLUSTER_ACTION: Final = RequiredPermission(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
ALTER_CLUSTER: Final = RequiredPermission(Operation.ALTER, ResourceType.CLUSTER)
ALTER_CLUSTER_CONFIGS: Final = RequiredPermission(Operation.ALTER_CONFIGS, ResourceType.CLUSTER)
DESCRIBE_CLUSTER: Final = RequiredPermission(Operation.DESCRIBE, ResourceType.CLUSTER)
DESCRIBE_CLUSTER_CONFIGS: Final = RequiredPermission(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER)
IDEMPOTENT_WRITE: Final = RequiredPermission(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)

ALTER_TOPIC: Final = RequiredPermission(Operation.ALTER, ResourceType.TOPIC)
ALTER_TOPIC_CONFIGS: Final = RequiredPermission(Operation.ALTER_CONFIGS, ResourceType.TOPIC)
CREATE_TOPIC: Final = RequiredPermission(Operation.CREATE, ResourceType.TOPIC)
DELETE_TOPIC: Final = RequiredPermission(Operation.DELETE, ResourceType.TOPIC)
DESCRIBE_TOPIC: Final = RequiredPermission(Operation.DESCRIBE, ResourceType.TOPIC)
DESCRIBE_TOPIC_CONFIGS: Final = RequiredPermission(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC)
READ_TOPIC: Final = RequiredPermission(Operation.READ, ResourceType.TOPIC)
WRITE_TOPIC: Final = RequiredPermission(Operation.WRITE, ResourceType.TOPIC)

ALTER_GROUP_CONFIGS: Final = RequiredPermission(Operation.ALTER_CONFIGS, ResourceType.GROUP)
DELETE_GROUP: Final = RequiredPermission(Operation.DELETE, ResourceType.GROUP)
DESCRIBE_GROUP: Final = RequiredPermission(Operation.DESCRIBE, ResourceType.GROUP)
DESCRIBE_GROUP_CONFIGS: Final = RequiredPermission(Operation.DESCRIBE_CONFIGS, ResourceType.GROUP)
READ_GROUP: Final = RequiredPermission(Operation.READ, ResourceType.GROUP)

DESCRIBE_ID: Final = RequiredPermission(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID)
WRITE_ID: Final = RequiredPermission(Operation.WRITE, ResourceType.TRANSACTIONAL_ID)


def names_of(errors: Set[int]) -> str:
    """The names of Kafka's errors, in a fixed order."""
    return ", ".join(
        sorted(known.name if (known := ErrorCode.of(each)) == each else f"error {each}" for each in errors)
    )
