"""One client's view of the broker's components, limited by its permissions. Both listeners create one per client."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from ...cluster.image import MetadataImage
from ...cluster.security.acls import CLUSTER_NAME, Operation, ResourceType
from ...proto.kafka_types import ELEMENTS_FOR_ANYBODY, ELEMENTS_MAX
from ..membership.commands import AdminCommands
from ..security.authorizer import Authorizer
from ..security.client_quotas import ClientQuotas
from ..security.identity import ClientIdentity
from .client import Client
from .client_warnings import ClientWarnings
from .client_watch import ClientWatch
from .commands import ClientCommands
from .denials import Denials
from .groups import ClientGroups
from .partitions import ClientPartitions
from .share_offsets import ClientShareOffsets
from .throttle import ClientThrottle
from .transactions import ClientTransactions

if TYPE_CHECKING:
    from ..groups.coordinator import GroupCoordinator
    from ..replication.replica_manager import ReplicaManager
    from ..transactions.coordinator import TransactionCoordinator
    from ..transactions.marker_writer import MarkerWriter

_OF_OPERATORS: Final = (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS, Operation.CREATE)
"""Permissions to the cluster. Their owners also name what does not exist yet, or all groups, users and ACLs."""
_ENTRIES_PER_NAME: Final = 2
"""A fetch can add a partition to its session in one list, and remove it in another."""


class BrokerParts(Protocol):
    """What this package needs of a broker."""

    @property
    def admin(self) -> AdminCommands: ...

    @property
    def authorizer(self) -> Authorizer: ...

    @property
    def client_warnings(self) -> ClientWarnings: ...

    @property
    def groups(self) -> GroupCoordinator: ...

    @property
    def image(self) -> Callable[[], MetadataImage]: ...

    @property
    def marker_writer(self) -> MarkerWriter: ...

    @property
    def quotas(self) -> ClientQuotas: ...

    @property
    def replica_manager(self) -> ReplicaManager: ...

    @property
    def transactions(self) -> TransactionCoordinator: ...


@dataclass(slots=True)
class ClientView:
    """Cheap to make: nothing is looked up before it is used. It belongs to one login, and must end with it."""

    broker: BrokerParts
    client: ClientIdentity
    called: str = field(init=False, default="")  # the name that the client has given itself: `client.id`
    software: str = field(init=False, default="")  # the name and version of its library, if it has sent them
    throttle_ms: int = field(init=False, default=0)  # how long the controllers want it to pause
    denials: Denials | None = field(init=False, default=None)  # collects the permissions that a gRPC call has lacked
    _partitions: ClientPartitions | None = field(init=False, default=None, repr=False, compare=False)

    def take_throttle_ms(self) -> int:
        """Returns the pause that the controllers asked for after the last command. Resets it to 0."""
        throttle_ms, self.throttle_ms = self.throttle_ms, 0
        return throttle_ms

    @property
    def permissions(self) -> Client:
        """What the client may do. Callers ask it only where no part below does."""
        return Client(self.client, self.broker.authorizer, self.denials)

    @property
    def watch(self) -> ClientWatch:
        """What notices the client's mistakes."""
        broker = self.broker
        return ClientWatch(broker.client_warnings, broker.image, self.called, self.software, self.client.host)

    def allows(
        self, operation: Operation, resource_type: ResourceType, name: str = CLUSTER_NAME, *, audited: bool = True
    ) -> bool:
        """Returns True if the client may do this; see `Authorizer.allows`."""
        return self.permissions.may(operation, resource_type, name, audited=audited)

    def entries_max(self) -> int:
        """Returns how many entries a request of this client may have.

        Ask only for requests with more entries than anybody may send.
        """
        return entries_max(self.permissions, self.broker.image())

    @property
    def commands(self) -> ClientCommands:
        return ClientCommands(self.broker.admin, self.permissions, self.called, self._set_throttle_ms, self.watch)

    def _set_throttle_ms(self, pause_ms: int) -> None:
        self.throttle_ms = pause_ms

    @property
    def groups(self) -> ClientGroups:
        return ClientGroups(self.broker.groups, self.permissions, self.broker.image, self.watch)

    @property
    def share_offsets(self) -> ClientShareOffsets:
        return ClientShareOffsets(self.broker.groups, self.permissions)

    @property
    def partitions(self) -> ClientPartitions:
        """The same object each time, because it remembers what is allowed."""
        if self._partitions is None:
            self._partitions = ClientPartitions(self.broker.replica_manager, self.permissions, self.watch, self.called)
        return self._partitions

    @property
    def throttle(self) -> ClientThrottle | None:
        """What slows the client down if it exceeds its quotas; None if the cluster has none."""
        quotas = self.broker.quotas
        return ClientThrottle(quotas, self.client.user, self.called) if quotas.are_set else None

    @property
    def transactions(self) -> ClientTransactions:
        return ClientTransactions(self.broker.transactions, self.broker.marker_writer, self.permissions)


def entries_max(client: Client, image: MetadataImage) -> int:
    """Returns how many entries a request may have, by the permissions of its client.

    Both listeners count them before any work.

    Each entry of a request is decoded, refused and answered on the event loop, while all other clients wait. So a
    client may send only about as many as it could have a use for: a fixed number, and more for each partition that it
    may see.

    The most entries that a request may have, all its lists together. It takes a look at every topic.
    """
    if any(client.may(operation, ResourceType.CLUSTER, audited=False) for operation in _OF_OPERATORS):
        return ELEMENTS_MAX
    visible = client.topics(Operation.DESCRIBE, image.topics, audited=False)
    names = sum(1 + len(image.topics[topic].partitions) for topic in visible)
    return min(ELEMENTS_FOR_ANYBODY + _ENTRIES_PER_NAME * names, ELEMENTS_MAX)
