"""A topic of a test: seeds records, reads them to the end, and waits for them."""

import inspect
from collections.abc import Callable, Generator, Iterable, Mapping
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Literal, Self, override

from ..client.structs import ConfigResource, ConfigResourceType, NewTopic
from ..deploy.machine.settings import as_texts
from ..proto.errors import TopicAlreadyExistsError, UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition
from ..schemas.wire_format import subject_of
from .bucket import bucket_url, settle
from .kit_client import CHANGE_TIMEOUT_MS, KitClient
from .leaders import move_leader
from .record import Headers, Record, Timestamp, seeds
from .record_schemas import SchemaSource
from .waiting import WAIT_SECONDS_MAX, NotYet, Twin, awaitable, in_thread, wait_for

if TYPE_CHECKING:
    from ..client.structs import TopicInfo

type IsolationLevel = Literal["read_committed", "read_uncommitted"]


class Topic:
    """A topic of the cluster. `klamm.topic(name)` returns it.

    Example:

        def test_records_survive_a_change_of_leader(klamm):
            invoices = klamm.topic("invoices", partitions=1)
            invoices.seed([{"id": 1}, {"id": 2}])
            invoices.move_leader()
            assert [record.json["id"] for record in invoices.wait_for(2)] == [1, 2]
    """

    def __init__(self, client: KitClient, name: str) -> None:
        self._client = client
        self.name = name

    @override
    def __repr__(self) -> str:
        return f"<Topic {self.name}>"

    def seed(
        self,
        values: Iterable[Any],
        *,
        key: Callable[[Any], Any] | bytes | str | int | Mapping[str, Any] | None = None,
        headers: Callable[[Any], Headers | None] | Headers | None = None,
        timestamp: Callable[[Any], Timestamp] | Timestamp | None = None,
        partition: Callable[[Any], int] | int | None = None,
        aborted: bool = False,
        schema: SchemaSource | None = None,
        key_schema: SchemaSource | None = None,
        schema_type: str | None = None,
        message: str = "",
        timeout_s: float = WAIT_SECONDS_MAX,
    ) -> list[Record]:
        """Writes a record for each value, and returns them in that order once consumers can read them.

        Bytes are written as they are, text as UTF-8, None as a tombstone, a Protobuf message in its binary form, and
        everything else as JSON, including dataclasses and pydantic models. Keys and the values of headers are encoded
        in the same way.

        `key`, `headers`, `timestamp` and `partition` each take either one value for all records, or a function that
        gets a record's value and returns it.

        :param values: the values, one for each record
        :param key: the key of the records
        :param headers: a dict, or pairs of a name and a value
        :param timestamp: a datetime, or milliseconds since 1970; by default, the present time
        :param partition: the partition's number. By default, a key goes to the partition that Java's client would
            choose, and records without a key go to the partitions in turn.
        :param aborted: whether to write the records in a transaction that is then aborted
        :param schema: a dict, a text, the Path of a file or a `value_type`, which is registered as TOPIC-value; or
            "latest" for the schema that is registered there. Values other than bytes and None are then encoded as a
            serializer would encode them. docs/testing/schemas.md lists the Python types of each format.
        :param key_schema: the same for keys, registered as TOPIC-key
        :param schema_type: "AVRO", "PROTOBUF" or "JSON"; by default, it is detected from the schema
        :param message: the name of the Protobuf message that dicts are encoded as; by default, the schema's first
        :param timeout_s: how long to wait for each step, in seconds
        :raises KafkaError: the cluster has refused a record, or did not acknowledge it in time
        :raises ValueError: there is no such partition, the registry has refused a schema, or a record does not fit it
        :raises TypeError: `values` is a single value, or something cannot be encoded
        :raises WaitTimeoutError: no broker answered, or the records did not become readable in time
        """
        from ..proto.records.key_hash import partition_for_key

        __tracebackhide__ = True
        encoder = self._client.schemas.encoder
        wanted = seeds(
            values,
            key=key,
            headers=headers,
            partition=partition,
            timestamp=timestamp,
            encode=None if schema is None else encoder(subject_of(self.name, "value"), schema, schema_type, message),
            encode_key=None if key_schema is None else encoder(subject_of(self.name, "key"), key_schema, schema_type),
        )
        count = len(self._partitions(timeout_s))
        for index, seed in enumerate(wanted):
            chosen = index % count if seed.key is None else partition_for_key(seed.key, count)
            wanted[index] = seed._replace(partition=chosen if seed.partition is None else seed.partition)
            self._check_partition(wanted[index].partition, count)
        bad = self._client.bad_records.ahead_of(self.name, wanted[0]) if wanted and not aborted else []
        written = self._client.write(self.name, bad + wanted, aborted=aborted, timeout_s=timeout_s) if wanted else []
        return [
            Record(
                topic=self.name,
                partition=place.partition,
                offset=place.offset,
                key=seed.key,
                value=seed.value,
                header_list=tuple(seed.headers),
                timestamp=place.timestamp,
                _decode=self._client.schemas.decode,
            )
            for seed, place in zip(wanted, written[len(bad) :], strict=True)
        ]

    def records(
        self, *, isolation_level: IsolationLevel = "read_committed", timeout_s: float = WAIT_SECONDS_MAX
    ) -> list[Record]:
        """Returns the records that the topic has now, by partition and offset. It does not wait for further ones.

        If the transaction of a dead program hides records, it is aborted first.

        :param isolation_level: with "read_committed", records of aborted transactions are left out, and an open
            transaction hides everything from its first record on. "read_uncommitted" returns them all.
        :param timeout_s: how long to wait for the brokers, in seconds
        :raises ValueError: there is no such isolation level
        :raises WaitTimeoutError: the topic could not be read to its end in time
        """
        __tracebackhide__ = True
        reader = TopicReader(self._client, self.name, isolation_level)
        return wait_for(reader.read, f"the end of topic {self.name!r}", timeout_s)

    def wait_for(
        self,
        count: int = 1,
        *,
        where: Callable[[Record], object] | None = None,
        isolation_level: IsolationLevel = "read_committed",
        timeout_s: float = WAIT_SECONDS_MAX,
    ) -> list[Record]:
        """Waits until the topic has at least `count` matching records, and returns all that match.

        :param count: the number of records to wait for
        :param where: a function that gets a `Record` and returns whether it matches; by default, all do
        :param isolation_level: which records of transactions count, as in `Topic.records`
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: there were too few; the message says how many, and shows the last ones
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        :raises ValueError: `count` is less than 1, or there is no such isolation level
        :raises TypeError: `where` is async
        """
        __tracebackhide__ = True
        if count < 1:
            raise ValueError(f"a wait for {count} records would end at once; use records() to see what is there")
        if inspect.iscoroutinefunction(where):
            raise TypeError("`where` must be an ordinary function: the result of an async one is always true")
        reader = TopicReader(self._client, self.name, isolation_level, reveals=False)

        def look() -> list[Record] | NotYet:
            records = reader.read()
            if isinstance(records, NotYet):
                return records
            matching = records if where is None else [record for record in records if where(record)]
            if len(matching) >= count:
                return matching
            reader.reveal_after_takeover()
            seen = f"{len(records)} in the topic" + ("" if where is None else f", {len(matching)} of them matching")
            if scheduled := self._client.admin.count_scheduled([self.name]):
                seen += f"; {scheduled} scheduled: call klamm.time.advance to make them due"
            last = sorted(records, key=lambda record: record.timestamp)[-3:]
            return NotYet("; ".join((seen, *reader.remarks(), *([f"the last: {last}"] if last else []))))

        what = f"{count} {'' if where is None else 'matching '}record{'' if count == 1 else 's'}"
        wait = partial(self._client.waits.wait_for, look, f"{what} in topic {self.name!r}", timeout_s)
        if await_results := self._client.bad_records.await_results:
            wait()  # one of these records may come from the bad record, and the last good one may still be missing
            await_results()
        return wait()

    def leader(self, partition: int = 0, *, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Returns the id of the broker that leads a partition. If that broker is down, it waits for the next leader.

        :param partition: the partition's number
        :param timeout_s: how long to wait, in seconds
        :raises ValueError: there is no such partition
        :raises WaitTimeoutError: no running broker became the leader in time
        """
        __tracebackhide__ = True
        self._check_partition(partition, len(self._partitions(timeout_s)))
        cluster = self._client.cluster

        def look() -> int | NotYet:
            leader = cluster.leader_of(self.name, partition)
            if leader is not None and cluster.is_running(leader):
                return leader
            return NotYet("it has none" if leader is None else f"its leader, broker {leader}, does not run")

        return wait_for(look, f"a leader of {self.name}-{partition}", timeout_s)

    def move_leader(self, partition: int = 0, *, to: int | None = None, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Lets another broker lead the partition, as in a rolling restart, and returns its id.

        :param partition: the partition's number
        :param to: the id of the new leader; by default, the next replica that is running
        :param timeout_s: how long to wait for each step, in seconds
        :raises ValueError: there is no such partition, or it has no other running replica, or none on broker `to`
        :raises WaitTimeoutError: the broker did not become the leader in time
        """
        __tracebackhide__ = True
        self._check_partition(partition, len(self._partitions(timeout_s)))
        return move_leader(self._client, TopicPartition(self.name, partition), to, timeout_s)

    def move_to_bucket(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Makes the topic tiered, uploads its records, and drops them from the disks, so that consumers read them from
        the bucket. Records from the first open transaction on stay.

        :param timeout_s: how long to wait for each step, in seconds
        :raises ClusterStateError: the cluster has no bucket
        :raises KafkaError: the topic cannot be tiered, for example because it is compacted
        :raises WaitTimeoutError: the records were not moved in time
        """
        __tracebackhide__ = True
        client = self._client
        bucket_url(client.cluster)
        ensure_topic(client, self.name, settings={"remote.storage.enable": True})
        wait_for(client.look_for_markers, "the markers of transactions", timeout_s)
        bounds = [
            wait_for(partial(client.bounds, partition), f"{partition}'s leader", timeout_s)
            for partition in self._partitions(timeout_s)
        ]
        arguments = {"topic": self.name, "ends": [log.last_stable_offset for log in bounds]}
        settle(client.cluster, "bucket_move", arguments, f"topic {self.name!r} to move to the bucket", timeout_s)

    def _partitions(self, timeout_s: float) -> list[TopicPartition]:
        """Returns the topic's partitions. If the topic was deleted, for example by `Kit.reset`, it is created again."""
        topic = wait_for(lambda: described(self._client, self.name), "a broker", timeout_s)
        topic = topic or ensure_topic(self._client, self.name)
        return [TopicPartition(self.name, partition.partition) for partition in topic.partitions]

    def _check_partition(self, partition: object, count: int) -> None:
        if partition not in range(count):
            raise ValueError(
                f"topic {self.name!r} has no partition {partition!r}, only 0 to {count - 1}; for more, write "
                f"klamm.topic({self.name!r}, partitions=...)"
            )


class AsyncTopic(Twin[Topic]):
    """`Topic` for async code. The topic is created when this object, or one of its methods, is first awaited."""

    def __init__(self, name: str, create: Callable[[], Topic]) -> None:
        super().__init__(cache(create))
        self.name = name

    def __await__(self) -> Generator[Any, None, Self]:
        yield from in_thread(self._blocking).__await__()
        return self

    seed = awaitable(Topic.seed)
    records = awaitable(Topic.records)
    wait_for = awaitable(Topic.wait_for)
    leader = awaitable(Topic.leader)
    move_leader = awaitable(Topic.move_leader)
    move_to_bucket = awaitable(Topic.move_to_bucket)


class TopicReader:
    """Reads a topic to its end, again and again, and fetches each record once."""

    def __init__(self, client: KitClient, name: str, isolation_level: IsolationLevel, *, reveals: bool = True) -> None:
        """Creates a reader. With `reveals`, each read aborts the transactions of dead programs that hide records."""
        if isolation_level not in ("read_committed", "read_uncommitted"):
            raise ValueError(f'isolation_level must be "read_committed" or "read_uncommitted", not {isolation_level!r}')
        self._client = client
        self._name = name
        self._reveals = reveals
        self._committed = isolation_level == "read_committed"
        self._records: dict[TopicPartition, list[Record]] = {}
        self._positions: dict[TopicPartition, int] = {}
        # The ends are fixed for one read, so that a busy producer cannot prolong it.
        self._ends: dict[TopicPartition, int] = {}
        self._open: dict[TopicPartition, int] = {}  # where open transactions begin

    def read(self) -> list[Record] | NotYet:
        """Returns all records that were acknowledged when this read began. A read that needs several calls begins with
        the first.
        """
        topic = described(self._client, self._name)
        partitions = (
            [TopicPartition(self._name, partition.partition) for partition in topic.partitions] if topic else []
        )
        for partition in partitions:
            if (behind := self._read(partition)) is not None:
                return behind
        self._ends.clear()
        return [record for partition in partitions for record in self._records[partition]]

    def reveal_after_takeover(self) -> None:
        """Aborts the dead programs' transactions that ended the last read early, if their successors are at work."""
        for partition in self._open:
            self._client.reveal(partition, can_wait=True)

    def remarks(self) -> list[str]:
        """Describes what hides records from the reader, such as an open transaction."""
        return [f"an open transaction hides {name} from offset {offset} on" for name, offset in self._open.items()]

    def _read(self, partition: TopicPartition) -> NotYet | None:
        bounds = self._client.bounds(partition)
        end = min(self._ends.setdefault(partition, bounds.log_end_offset), bounds.log_end_offset)
        if bounds.high_watermark < end:  # acks=1 was answered before the followers had the record
            return NotYet(f"{partition}: the replicas have {bounds.high_watermark} of {end} records")
        self._open.pop(partition, None)
        if self._committed and bounds.last_stable_offset < end:
            if self._reveals and self._client.reveal(partition, can_wait=False):
                return NotYet(f"{partition}: the transaction of a dead program is being aborted")
            if (ending := self._client.look_for_markers()) is not None:
                return ending
            if (stable := self._client.bounds(partition).last_stable_offset) < end:
                end = self._open[partition] = stable
        records = self._records.setdefault(partition, [])
        while (position := max(self._positions.get(partition, 0), bounds.log_start_offset)) < end:
            fetched, self._positions[partition] = self._client.fetch(partition, position, committed=self._committed)
            records += [record for record in fetched if not self._client.bad_records.hides(record)]
            if self._positions[partition] <= position:
                return NotYet(f"{partition}: the leader returns nothing at offset {position} of {end}")
        return None


def described(client: KitClient, name: str) -> TopicInfo | None:
    """Returns a topic, or None if there is none of this name."""
    try:
        return client.admin.describe_topics([name])[0]
    except UnknownTopicOrPartitionError:
        return None


def ensure_topic(
    client: KitClient,
    name: str,
    partitions: int | None = None,
    replicas: int | None = None,
    settings: Mapping[str, object] | None = None,
) -> TopicInfo:
    """Creates a topic, or makes the one that exists as it is asked for. The arguments are those of `Kit.topic`."""
    for argument, number in (("partitions", partitions), ("replicas", replicas)):
        if number is not None and (not isinstance(number, int) or number < 1):
            raise ValueError(f"{argument} must be a whole number of at least 1, not {number!r}")
    configs = as_texts(settings or {})
    topic = wait_for(partial(described, client, name), "a broker")
    if topic is not None and partitions in (None, len(topic.partitions)) and replicas is None and not configs:
        return topic
    if topic is not None or not _create(client, NewTopic(name, partitions or -1, replicas or -1, {}, configs)):
        _alter(client, _known(client, name), partitions, replicas, configs)
    client.await_metadata()
    return _known(client, name)


def _create(client: KitClient, topic: NewTopic) -> bool:
    try:
        client.admin.create_topics([topic], CHANGE_TIMEOUT_MS)
    except TopicAlreadyExistsError:  # the program under test has created it first
        return False
    return True


def _known(client: KitClient, name: str) -> TopicInfo:
    return wait_for(lambda: described(client, name) or NotYet("no broker knows it"), f"topic {name!r}")


def _alter(
    client: KitClient, topic: TopicInfo, partitions: int | None, replicas: int | None, configs: Mapping[str, str]
) -> None:
    has_partitions = len(topic.partitions)
    has_replicas = len(topic.partitions[0].replicas)
    if (partitions or has_partitions) < has_partitions or replicas not in (None, has_replicas):
        raise ValueError(
            f"topic {topic.name!r} exists with partitions={has_partitions} and replicas={has_replicas}; partitions can "
            "only be added, so ask for the topic before anything else uses it"
        )
    if partitions is not None and partitions > has_partitions:
        client.admin.create_partitions({topic.name: partitions}, CHANGE_TIMEOUT_MS, force=True)
    if configs:
        client.admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic.name, configs)], CHANGE_TIMEOUT_MS)
