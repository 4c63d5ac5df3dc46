"""The bit fields of authorized operations (KIP-430): what the client that asks may do with a resource. Pure."""

from typing import Final

from .....cluster.security.acls import CLUSTER_NAME, SUPPORTED_OPERATIONS, ResourceType
from ....access.client import Client

NOT_ASKED: Final = -(2**31)
"""The field's value if the client did not request the operations."""

ALL: Final = {
    kind: sum(1 << operation for operation in operations) for kind, operations in SUPPORTED_OPERATIONS.items()
}
"""What a client has that may do everything."""


def operations_of(client: Client, resource_type: ResourceType, name: str = CLUSTER_NAME) -> int:
    """Returns the bit field for one resource."""
    if client.is_free:
        return ALL[resource_type]
    return sum(
        1 << operation
        for operation in SUPPORTED_OPERATIONS[resource_type]
        if client.may(operation, resource_type, name, audited=False)
    )
