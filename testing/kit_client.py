"""The kit's own connection to its cluster: an admin client, and the calls that read and write logs.

Its client id keeps it out of faults, of the requests seen, and of warnings. Each call ends within a few seconds; the
caller repeats it with `wait_for`.
"""

import threading
import uuid
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, Unpack

from ..base.real_time import wall_time
from ..client.admin import Admin
from ..client.config import admin_config
from ..client.network.cluster_client import ClusterClient
from ..client.network.loop_thread import loop_thread
from ..client.producer import mark_internal
from ..deploy.machine.polling import monotonic
from ..deploy.machine.readiness import await_metadata
from ..deploy.machine.security_files import ADMIN
from ..faults.fault_rule import RequestFilter
from ..faults.seen_request import KIT_CLIENT_PREFIX, SeenRequest
from ..proto import broker_pb2 as pb
from ..proto.digest_pb2 import DigestReplicaRequest
from ..proto.errors import LeaderNotAvailableError, error_for
from ..proto.identifiers import NONE_ID, TopicPartition
from ..proto.records.aborted_batches import AbortedBatches
from ..proto.records.batch import batches
from ..proto.records.visibility import is_for_readers
from .bad_record import HEADER, VALUES, BadRecord
from .kit_registry import KitRegistry
from .record import Decode, Record, Seed
from .record_schemas import RecordSchemas
from .waiting import WAIT_SECONDS_MAX, NotYet, Waits, wait_for

if TYPE_CHECKING:
    from ..client.structs import RecordMetadata
    from ..deploy.local import LocalCluster

CHANGE_TIMEOUT_MS: Final = 30_000
"""The timeout for calls that change the cluster. It is longer, because they cannot simply be repeated."""
_CALL_TIMEOUT_MS: Final = 3000
_FETCH_BYTES: Final = 1024 * 1024
_KEY = b"klamm-bad-record"


class LogBounds(NamedTuple):
    """The offsets of a partition's leader, in ascending order."""

    log_start_offset: int
    last_stable_offset: int
    high_watermark: int
    log_end_offset: int


class Reveal(Protocol):
    """The signature of `ProgramSessions.reveal`."""

    def __call__(self, partition: TopicPartition, can_wait: bool) -> bool: ...


class KitClient:
    """Connects at its first use, and again after `close`. Several threads may use it."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self.waits = Waits()
        self.bad_records = BadRecords(partial(self.write, timeout_s=WAIT_SECONDS_MAX))
        self.registry = KitRegistry(cluster)
        self.schemas = RecordSchemas(self.registry)
        self.reveal: Reveal = lambda partition, can_wait: False
        """Aborts the transactions of dead programs that hide records. The kit's `Programs` set it."""
        self._lock = threading.Lock()
        self._admin: Admin | None = None
        self._brokers: ClusterClient | None = None

    @property
    def admin(self) -> Admin:
        """An admin client that may do everything."""
        with self._lock:
            if self._admin is None:
                self._admin = Admin(**self._arguments(), request_timeout_ms=_CALL_TIMEOUT_MS)
            return self._admin

    def close(self) -> None:
        """Closes the connections."""
        admin = self._admin
        brokers = self._brokers
        self._admin = None
        self._brokers = None
        if admin is not None:
            admin.close()
        if brokers is not None:
            loop_thread().run(brokers.close())

    def await_metadata(self) -> None:
        """Waits until every running broker knows the last change, whichever of them a client asks next."""
        await_metadata(self.cluster.observer, deadline=monotonic() + WAIT_SECONDS_MAX)

    def requests(self, api: str | None = None, **filters: Unpack[RequestFilter]) -> list[SeenRequest]:
        """Returns the requests that brokers have seen; none in a cluster that was not started for tests."""
        seen = self.cluster.control.requests(api, **filters) if self.cluster.layout.is_testing else []
        return [request for request in seen if not request.is_for_registry]

    def bounds(self, partition: TopicPartition) -> LogBounds:
        """Returns the offsets of the partition's leader.

        :raises KafkaError: the leader does not answer
        """
        request = DigestReplicaRequest(topic=partition.topic, partition=partition.partition)
        digest = self._call_leader(partition, "DigestReplica", request)
        _check(digest, partition)
        return LogBounds(digest.start_offset, digest.last_stable_offset, digest.high_watermark, digest.log_end_offset)

    def fetch(self, partition: TopicPartition, offset: int, *, committed: bool) -> tuple[list[Record], int]:
        """Returns the next records from `offset` on, and the offset at which to go on. With `committed`, those of open
        and aborted transactions are left out.

        :raises KafkaError: the leader does not answer
        """
        fetched = self._fetch(partition, offset, committed=committed)
        if fetched.error_code and offset < (start := self.bounds(partition).log_start_offset):
            return [], start  # retention has deleted the records in the meantime
        _check(fetched, partition)
        end = max((header.next_offset for _, header in batches(fetched.records)), default=offset)
        records = _records(partition, fetched, self.schemas.decode)
        return [record for record in records if record.offset >= offset], end

    def hiding_producers(self, partition: TopicPartition) -> set[int]:
        """Returns the ids of the producers whose open transactions have finished writes of others behind them.

        :raises KafkaError: the leader does not answer
        """
        bounds = self.bounds(partition)
        offset = max(bounds.last_stable_offset, bounds.log_start_offset)
        open_ids: set[int] = set()
        hiding_ids: set[int] = set()
        while offset < bounds.high_watermark:
            fetched = self._fetch(partition, offset, committed=False)
            _check(fetched, partition)
            if not fetched.records:
                break
            for _, header in batches(fetched.records):
                if header.is_transactional and not header.is_control:
                    open_ids.add(header.producer_id)
                elif not header.has_retries:
                    open_ids.discard(header.producer_id)
                    hiding_ids = set(open_ids)
                offset = header.next_offset
        return hiding_ids

    def write(self, topic: str, seeds: Sequence[Seed], *, aborted: bool, timeout_s: float) -> list[RecordMetadata]:
        """Writes records, and returns when consumers can read them.

        :raises KafkaError: one was refused
        """
        from ..client.arguments import FOR_ANY_RECORD
        from ..client.producer import Producer

        # A new producer each time: an old one would remember topics that were deleted in between.
        name = f"{KIT_CLIENT_PREFIX}-{uuid.uuid4().hex}" if aborted else None
        timeout_ms = max(100, int(timeout_s * 1000))
        now_ms = int(wall_time() * 1000)
        producer = Producer(
            **self._arguments(),
            transactional_id=name,
            partitioner="murmur2_random",  # a test may seed any tombstone
            max_block_ms=timeout_ms,
            delivery_timeout_ms=timeout_ms,
            request_timeout_ms=min(timeout_ms, _CALL_TIMEOUT_MS),
            **FOR_ANY_RECORD,
        )
        mark_internal(producer)
        try:
            if name is not None:
                producer.init_transactions()
                producer.begin_transaction()
            futures = [
                producer.send(topic, value, key, headers, partition, now_ms if timestamp is None else timestamp)
                for value, key, headers, partition, timestamp in seeds
            ]
            producer.flush()
            written = [future.get() for future in futures]
            if name is not None:
                producer.abort_transaction()
                wait_for(self.look_for_markers, "the end of the aborted transaction", timeout_s)
            return written
        finally:
            producer.close(timeout=None if aborted else 0)

    def look_for_markers(self) -> NotYet | None:
        """Checks whether all partitions have their transaction markers, and returns None if so.

        A commit or abort returns to its producer before the partitions know of it.
        """
        ending = self.admin.list_transactions(("PrepareCommit", "PrepareAbort"))
        return NotYet(f"transaction {ending[0].transactional_id!r} is in state {ending[0].state}") if ending else None

    def coordinator_port(self, group: str) -> int:
        """Returns the gRPC port of a group's coordinator.

        :raises KafkaError: there is none at the moment
        """

        async def ask() -> Any:
            request = pb.FindCoordinatorRequest(group_ids=[group])
            return await self._connected().call_any("FindCoordinator", request, _CALL_TIMEOUT_MS)

        [coordinator] = loop_thread().run(ask()).coordinators
        _check(coordinator, f"group {group!r}")
        return int(coordinator.port)

    def _fetch(self, partition: TopicPartition, offset: int, *, committed: bool) -> Any:
        wanted = pb.PartitionFetchRequest(
            topic=partition.topic,
            partition=partition.partition,
            current_leader_epoch=NONE_ID,
            last_fetched_epoch=NONE_ID,
            fetch_offset=offset,
            partition_max_bytes=_FETCH_BYTES,
        )
        level = pb.READ_COMMITTED if committed else pb.READ_UNCOMMITTED
        request = pb.FetchRequest(max_bytes=_FETCH_BYTES, isolation_level=level, partitions=[wanted])
        [fetched] = self._call_leader(partition, "Fetch", request).partitions
        return fetched

    def _call_leader(self, partition: TopicPartition, name: str, request: Any) -> Any:
        async def call() -> Any:
            brokers = self._connected()
            await brokers.refresh((partition.topic,))
            leader = brokers.cache.leader_of(partition)
            if leader is None:
                raise LeaderNotAvailableError(f"{partition} has no leader")
            return await brokers.call_broker(leader.broker_id, name, request, _CALL_TIMEOUT_MS)

        return loop_thread().run(call())

    def _connected(self) -> ClusterClient:
        if self._brokers is None:
            self._brokers = ClusterClient(admin_config(self._arguments()))
        return self._brokers

    def _arguments(self) -> Any:
        # With a protocol, the client does not read the file of KLAMM_CLIENT_CONFIG, which is for another cluster.
        settings = self.cluster.client_settings("klamm", ADMIN)
        return {"security_protocol": "PLAINTEXT", **settings, "client_id": KIT_CLIENT_PREFIX}


def _check(result: Any, about: object) -> None:
    if result.error_code:
        raise error_for(result.error_code, f"{about}: {result.error_message or error_for(result.error_code)}")


def _records(partition: TopicPartition, fetched: pb.PartitionFetchResponse, decode: Decode) -> Iterator[Record]:
    from ..proto.records.codec import read_batch

    data = fetched.records
    aborted = AbortedBatches(
        (transaction.first_offset, transaction.producer_id) for transaction in fetched.aborted_transactions
    )
    for position, header in batches(data):
        if not is_for_readers(header, is_aborted=aborted.include(data, position, header)):
            continue
        for record in read_batch(data[position : position + header.size_bytes]):
            yield Record(
                topic=partition.topic,
                partition=partition.partition,
                offset=record.offset,
                key=record.key,
                value=record.value,
                header_list=tuple(record.headers),
                timestamp=record.timestamp,
                _decode=decode,
            )


class BadRecords:
    """Puts bad records among those that a test writes. Each kit has one."""

    def __init__(self, write: Callable[..., object]) -> None:
        """Starts with no bad records. `write` is `KitClient.write` with its timeout given."""
        self._write = write
        self.waiting: list[BadRecord] = []
        """The bad records that will be written when their topic is next seeded."""
        self.seeded: dict[str, None] = {}
        """The topics that were seeded, in that order."""
        self.await_results: Callable[[], None] | None = None
        """Waits until the program is idle. The explorer sets it while it tries a bad record."""
        self._values: list[tuple[str, bytes | None]] = []  # those that were written, each with its topic

    def ahead_of(self, topic: str, first: Seed) -> list[Seed]:
        """Returns the records to write in one batch with `first`, and ahead of it."""
        self.seeded[topic] = None
        due = [record for record in self.waiting if record.topic in (None, topic)]
        self.waiting = [record for record in self.waiting if record not in due]
        if any(record.kind == "aborted" for record in due):
            self._write(topic, [first], aborted=True)
        kinds = (record.kind for record in due if record.kind != "aborted")
        return [first if kind == "duplicate" else self._bad_copy(topic, first, kind) for kind in kinds]

    def write(self, topic: str, partition: int, kind: str | None) -> None:
        """Writes one of `VALUES` now."""
        self._write(topic, [self._bad_copy(topic, Seed(None, _KEY, [], partition, None), kind)], aborted=False)

    def hides(self, record: Record) -> bool:
        """Returns True for a bad record.

        For the explorer also for a copy of one, so that the test can check all others.
        """
        is_copy = self.await_results is not None and any(
            record.topic != topic and (record.key == _KEY or (record.key, record.value) == (None, value))
            for topic, value in self._values
        )
        return is_copy or HEADER in record.headers

    def forget(self) -> None:
        """Clears the state for the next test."""
        self.waiting = []
        self.seeded = {}
        self._values = []

    def _bad_copy(self, topic: str, good: Seed, kind: str | None) -> Seed:
        """Returns a bad copy of a good record.

        It gets another key, because a null with the same key would be a valid tombstone.
        """
        value = VALUES[kind or "malformed"]
        key = None if good.key is None else _KEY
        self._values.append((topic, value))
        return good._replace(value=value, key=key, headers=[*good.headers, (HEADER, b"")])
