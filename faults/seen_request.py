"""A request that a broker of a test cluster has seen, and what became of it. It holds no records or passwords. Pure."""

from dataclasses import dataclass, field
from typing import Final, Literal

from ..proto.client_warnings.libraries import KIT_CLIENT_PREFIX as KIT_CLIENT_PREFIX
from .registry_apis import REGISTRY_APIS

type Outcome = Literal["pending", "answered", "unanswered", "request_lost", "response_lost"]
"""`unanswered`: the request wants no response (acks=0), or its connection closed before the response was ready."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenPartition:
    """The part of a request that is about one partition, or about a whole topic."""

    topic: str
    partition: int | None = None
    offset: int | None = None
    """Produce: the offset that the first record got. Fetch: the offset asked for. Commits: the offset committed.
    OffsetFetch and ListOffsets: the offset returned. ShareFetch: the first offset acquired."""
    records: int = 0
    """Produce: the number of records sent. Fetch: the number of offsets from `offset` to the end of the response.
    ShareFetch: the number of offsets acquired."""
    error: str | None = None
    """Kafka's name of the error in the response, such as "NOT_LEADER_OR_FOLLOWER"."""
    timestamp: int | None = None
    """ListOffsets: what was asked for. -1 is the end of the log, -2 its start."""
    producer_id: int | None = None
    """Produce: None if the producer is not idempotent."""
    sequence: int | None = None
    checksum: int | None = None
    """Produce: the CRC of the batch. A batch that is sent again unchanged has the same one."""
    acknowledged: tuple[tuple[int, int, str], ...] = ()
    """ShareAcknowledge and ShareFetch: the first and last offset of each range that the request acknowledges, and
    "accept", "release", "reject", "renew", "return" or "gap"."""

    # The rest is evidence for the warnings about clients.
    record_hashes: tuple[int, ...] = field(default=(), repr=False)
    """Produce: a hash of each of the first records, with its timestamp. It stays the same in another batch."""
    key_hashes: tuple[int, ...] = field(default=(), repr=False)
    """Produce: a hash of each key of those records. Its lower 32 bits are the key's CRC-32."""
    created: float | None = field(default=None, repr=False)
    """Produce: the timestamp of the first record, on the clock of `SeenRequest.began`."""
    partition_count: int | None = field(default=None, repr=False)
    """Produce: how many partitions the topic had."""
    ends_with_marker: bool = field(default=False, repr=False)
    """Fetch: the last offset is the end of a transaction, and no record."""
    log_start_offset: int | None = field(default=None, repr=False)
    """ListOffsets: the first offset of the log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenRequest:
    """One request of a client, through Kafka's protocol or gRPC, or to the schema registry.

    Example:

        from klamm.client import Producer

        def test_one_request_is_enough(klamm):
            klamm.topic("invoices")
            with Producer(client_id="shop") as producer:
                producer.send("invoices", b"1").get()
            [request] = klamm.requests("Produce", client="shop")
            print(request.broker, request.api)
    """

    began: float
    """When the broker read it, in seconds of a monotonic clock that all brokers of the cluster share."""
    answered: float | None
    """When the response was sent, on the same clock. None if there was none."""
    broker: int
    """-1 for the schema registry."""
    connection: int
    """Identifies the connection among those to the same broker."""
    api: str
    """Kafka's name, such as "Produce". A gRPC call has the name of the Kafka request that does the same.
    Requests to the schema registry have names such as "RegisterSchema"."""
    version: int | None
    """None for gRPC and the schema registry."""
    client: str
    """The client id; for the schema registry, the User-Agent."""
    client_port: int | None = None
    """The client's port of a connection of Kafka's protocol. For gRPC, `connection` is that port."""
    library: str = ""
    """The name and version of the client's software (KIP-511), if it sent them."""
    user: str | None = None
    group: str | None = None
    member_id: str | None = None
    group_instance_id: str | None = None
    membership: Literal["join", "leave", "assignment"] | None = None
    """The heartbeats of newer groups: the member joins or leaves, or gets new partitions. None: it only stays."""
    transactional_id: str | None = None
    subject: str | None = None
    """Of a request to the schema registry. `partitions` has the subject's topic."""
    acks: int | None = None
    """Produce: as in the protocol, where acks=all is -1."""
    isolation_level: int | None = None
    """0 is read_uncommitted, and 1 read_committed."""
    committed: bool | None = None
    """EndTxn: True for a commit, False for an abort."""
    partitions: tuple[SeenPartition, ...] = ()
    error: str | None = None
    """The error of the whole response, or else that of the first partition with one. For the schema registry, its
    error code, such as "40901"."""
    fault: str | None = None
    """What a fault did to it, as in "lose_response()"."""
    outcome: Outcome = "answered"
    """One of "pending", "answered", "request_lost", "response_lost" and "unanswered" (acks=0, or the client left)."""
    id: str = ""
    """Unique in the cluster. It stays the same when a pending request ends."""

    @property
    def is_for_registry(self) -> bool:
        """True if it was sent to the schema registry, and not to a broker."""
        return self.api in REGISTRY_APIS

    @property
    def port(self) -> int | None:
        """The client's port, for either protocol."""
        return self.connection if self.version is None else self.client_port

    @property
    def is_routine(self) -> bool:
        """True for requests that idle clients send all the time: empty fetches, and heartbeats that change nothing."""
        if self.error or self.fault:
            return False
        if self.api in ("Fetch", "ShareFetch"):
            return not any(partition.records or partition.acknowledged for partition in self.partitions)
        if self.api in ("ConsumerGroupHeartbeat", "ShareGroupHeartbeat", "StreamsGroupHeartbeat"):
            return self.membership is None
        return self.api in _ROUTINE_APIS


_ROUTINE_APIS: Final = frozenset({"Heartbeat", "GetTelemetrySubscriptions", "PushTelemetry"})
