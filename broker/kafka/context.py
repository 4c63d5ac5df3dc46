"""The dependencies of the Kafka request handlers: the broker's components, which the gRPC service shares."""

from collections import defaultdict
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import cached_property
from secrets import randbelow
from typing import TYPE_CHECKING

from ...cluster.image import MetadataImage
from ...node.monitoring.metrics import Histogram
from ...node.process.system_clock import SystemClock
from ...proto.errors import ErrorCode
from ...proto.identifiers import KAFKA_LISTENER, BrokerId
from ..access.client_warnings import ClientWarnings
from ..access.shares import ClientShares
from ..access.unsent_responses import UnsentResponses
from ..access.view import ClientView
from ..coordination.client_connection import ClientConnection
from ..membership.commands import AdminCommands
from ..membership.producer_ids import ProducerIds
from ..replication.replica_manager import ReplicaManager
from ..replication.streams.lost_leaders import LostLeaders
from ..security.authorizer import Authorizer
from ..security.client_quotas import ClientQuotas
from ..security.identity import ClientIdentity
from ..security.login_counts import LoginCounts
from ..settings.config import BrokerConfig
from .client_library import ClientLibrary
from .handlers.shared.fetch_session import FetchSessions
from .handlers.shared.metadata_encoding import TopicDescriptions
from .handlers.shared.share_sessions import ShareSessions
from .lost_membership import LostMembership
from .stalled_producers import StalledProducers

if TYPE_CHECKING:
    from ...base.clock import Clock
    from ..groups.coordinator import GroupCoordinator
    from ..log.disks.log_dirs import LogDirs
    from ..security.sasl.plain import PasswordChecker
    from ..shares.partition_manager import SharePartitionManager
    from ..transactions.coordinator import TransactionCoordinator
    from ..transactions.marker_writer import MarkerWriter


def fetch_sessions(sessions_max: int) -> FetchSessions:
    """Returns an empty cache for up to `sessions_max` fetch sessions."""
    return FetchSessions(sessions_max, lambda: 1 + randbelow(2**31 - 1))


@dataclass(frozen=True)
class BrokerContext:
    """The broker's components that handlers use. All connections share one instance."""

    broker_id: BrokerId
    config: BrokerConfig
    clock: Clock
    admin: AdminCommands  # commands to the controllers, the metadata image, the description of settings
    replica_manager: ReplicaManager
    lost_leaders: LostLeaders
    log_dirs: LogDirs
    producer_ids: ProducerIds
    groups: GroupCoordinator
    share_manager: SharePartitionManager
    transactions: TransactionCoordinator
    marker_writer: MarkerWriter
    authorizer: Authorizer
    quotas: ClientQuotas
    client_warnings: ClientWarnings = field(default_factory=lambda: ClientWarnings(SystemClock()))
    fetch_sessions: FetchSessions = field(default_factory=lambda: fetch_sessions(1000))
    share_sessions: ShareSessions = field(default_factory=ShareSessions)
    unsent_responses: UnsentResponses = field(default_factory=UnsentResponses)
    stalled_producers: StalledProducers = field(default_factory=StalledProducers)
    topic_descriptions: TopicDescriptions = field(default_factory=TopicDescriptions)
    login_counts: LoginCounts = field(default_factory=LoginCounts)
    request_times: defaultdict[str, Histogram] = field(default_factory=lambda: defaultdict(Histogram))  # by API

    @property
    def image(self) -> Callable[[], MetadataImage]:
        return self.admin.image

    @cached_property
    def password_checker(self) -> PasswordChecker:
        """For all listeners with SASL, which ask for it before they serve."""
        from ..security.sasl.plain import PasswordChecker

        return PasswordChecker()


@dataclass(slots=True)
class RequestContext(ClientView):
    """The context of one request: the client, the API version, and the broker that serves it."""

    broker: BrokerContext
    client: ClientIdentity
    api_version: int
    client_id: str
    client_host: str  # "/127.0.0.1", as Kafka writes it
    connection_id: int = 0  # distinct for each connection of this process
    connection_opened_ms: int = 0  # monotonic
    listener: str = KAFKA_LISTENER  # its name: clients are told the addresses that brokers have under it
    library: ClientLibrary = ClientLibrary.OTHER
    lost_membership: LostMembership = field(default_factory=LostMembership)  # shared by all requests of the connection
    has_carried_records: bool = False  # True once the client has produced or fetched on this connection
    _shares: ClientShares | None = field(init=False, default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        self.called = self.client_id

    @property
    def shares(self) -> ClientShares:
        if self._shares is None:
            self._shares = ClientShares(self.broker.share_manager, self.permissions, self.partitions, self.broker.image)
        return self._shares

    @property
    def connection(self) -> ClientConnection:
        return ClientConnection(self.connection_id, self.connection_opened_ms)

    def note_member_errors(self, group_id: str, generation_id: int, errors: Collection[ErrorCode]) -> None:
        """Tells `lost_membership` if these errors of a response make the client forget its generation."""
        if ErrorCode.UNKNOWN_MEMBER_ID in errors or ErrorCode.ILLEGAL_GENERATION in errors:
            self.lost_membership.note_refusal(group_id, generation_id, self.broker.groups.epoch_floor.current())
