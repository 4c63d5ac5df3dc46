"""Every way to read a topic. Each reader fails unless it gets the rows that `read` has just shown the model."""

import asyncio
import base64
import json
from collections.abc import Callable
from contextlib import closing
from datetime import timedelta
from typing import NamedTuple

import confluent_kafka
import kafka
from contract.go_clients import read_offsets
from harness.kafka_client import KafkaClient, part
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Consumer, TableView
from klamm.client.structs import EARLIEST
from klamm.proto import records_pb2
from klamm.proto.errors import OffsetOutOfRangeError
from klamm.proto.records.batch import batches
from klamm.testing.cleaning import group_ids

from .model import Row, expect, latest_rows
from .site import by_partition, id_of, partitions_of, row_of
from .world import GROUP, wait_until
from .writing import decoded_value

READERS = {}

_VERSION_OF_KAFKA_GO = 10


class Reader(NamedTuple):
    function: Callable
    is_always_asked: bool
    is_slow: bool


def reader(*, is_always_asked=False, is_slow=False):
    """Registers a function of the world and a topic.

    :param is_always_asked: whether even a check that only samples the readers asks it, because it has a state
    :param is_slow: whether only the search asks it
    """

    def register(function):
        READERS[function.__name__] = Reader(function, is_always_asked, is_slow)
        return function

    return register


def agree(name, topic, got, wanted):
    expect(got == wanted, name, f"it has {got} in place of {wanted} in {topic.name}")


# --- the SDK -----------------------------------------------------------------------------------------------------


@reader()
def last_two(world, topic):
    rows = topic.rows()
    wanted = [row for row in rows if sum(other.partition == row.partition and other > row for other in rows) < 2]
    agree("last_two", topic, list(map(row_of, world.site.read(topic.name, offset="-2"))), wanted)


@reader()
def since_time(world, topic):
    if records := world.site.read(topic.name):
        since_ms = records[len(records) // 2].timestamp
        wanted = [row_of(record) for record in records if record.timestamp >= since_ms]
        agree("since_time", topic, list(map(row_of, world.site.read(topic.name, offset=f"@{since_ms}"))), wanted)


class _RunningConsumer:
    def __init__(self, world, topic):
        self._consumer = Consumer(
            topic.name, auto_offset_reset="earliest", metadata_max_age_ms=500, **world.site.servers
        )
        self._records = []

    def rows_of(self, topic):
        """Returns all that it has ever got, except from earlier topics of this name."""
        self._records += [record for polled in self._consumer.poll(20).values() for record in polled]
        return [row_of(record) for record in by_partition(self._records) if id_of(record) > topic.first_id]

    def close(self):
        self._consumer.close()


@reader(is_always_asked=True)
def running_consumer(world, topic):
    consumer = world.keep_running("running_consumer", topic, lambda: _RunningConsumer(world, topic))

    def missing():
        rows = consumer.rows_of(topic)
        topic.verify_written(rows, "running_consumer")
        return [record.row for record in topic.present() if not record.may_go and record.row not in rows]

    wait_until(lambda: not missing(), "running_consumer", lambda: f"it never gets {missing()} from {topic.name}")


def _compare_view(name, topic, view):
    scattered = topic.scattered_keys()
    got = {key: value for key, value in view.copy().items() if key not in scattered}
    agree(name, topic, got, {row.key: row.value for row in latest_rows(topic.rows()) if row.key not in scattered})


@reader()
def new_view(world, topic):
    with TableView(topic.name, **world.site.servers) as view:
        _compare_view("new_view", topic, view)


@reader(is_always_asked=True)
def running_view(world, topic):
    def start():
        view = TableView(topic.name, **world.site.servers)
        view.start()
        return view

    view = world.keep_running("running_view", topic, start)
    view.refresh(timeout_ms=WAIT_MS)
    _compare_view("running_view", topic, view)


@reader()
def group(world, topic):
    """Reads what the group has left, and commits nothing. If that was deleted, the SDK must say so."""
    offsets = topic.group.offsets
    if not offsets:
        return
    unread = [record for record in topic.records if not topic.group.has_read(record.row)]
    try:
        with Consumer(topic.name, group_id=GROUP, until_end=True, enable_auto_commit=False, **world.site.servers) as it:
            rows = list(map(row_of, by_partition(it)))
    except OffsetOutOfRangeError as error:
        is_behind = any(offset < topic.starts[partition] for partition, offset in offsets.items())
        expect(is_behind, "group", f"{error}, although it is at {offsets}")
        return
    missed = [each.row for each in unread if each.partition in offsets and each.offset < topic.starts[each.partition]]
    expect(not missed, "group", f"it is not told that {missed} of {topic.name} were deleted")
    agree("group", topic, rows, [record.row for record in unread if record.is_present])
    [described] = json.loads(world.site.klamm("groups", "describe", GROUP, "--json"))
    for place in described["offsets"]:
        if place["topic"] == topic.name and place["lag"] is not None:
            count = sum(row.partition == place["partition"] for row in rows)
            expect(count <= place["lag"] <= place["log_end_offset"], "lag", f"{place}, but {count} records remain")


@reader(is_always_asked=True)
def queues(world, topic):
    """Takes the jobs of each queue, and gives them back."""
    for queue in topic.queues.values():
        with world.worker(topic, queue) as worker:
            for receipt in [job.give_back() for job, _ in world.take_jobs(topic, queue, worker)]:
                receipt.get()


@reader(is_always_asked=True)
def scheduled(world, topic):
    if not topic.has_delays:
        return
    wanted = topic.scheduled_counts()

    def count():
        return world.site.admin.count_scheduled([topic.name])

    wait_until(lambda: count() in wanted, "scheduled", lambda: f"{topic.name} has {count()} in place of {wanted}")


@reader()
def dead_letters(world, topic):
    for name in topic.queues:
        letters = world.dead_letters[name]
        count = world.site.admin.count_dead_letters(name)
        agree("dead_letters", topic, count, sum(not letter.is_sent_back for letter in letters))
        got = [(id_of(copy), copy.key, copy.value) for copy in sorted(world.site.read(f"dlq.{name}"), key=id_of)]
        wanted = sorted((letter.record for letter in letters), key=lambda record: record.id)
        agree("dead_letters", topic, got, [(record.id, record.key, record.value) for record in wanted])


@reader()
def kit(world, topic):
    agree("kit", topic, list(map(row_of, world.site.kit.topic(topic.name).records(timeout_s=WAIT_S))), topic.rows())


# --- other clients -----------------------------------------------------------------------------------------------


@reader()
def gateway(world, topic):
    """gRPC's `Read`, a few records at a time."""
    rows = []
    for partition in range(topic.partition_count):
        offset = EARLIEST
        while offset is not None:
            request = records_pb2.ReadRequest(topic=topic.name, partition=partition, offset=offset, max_records=3)
            response = world.site.gateway.Read(request, timeout=WAIT_S, wait_for_ready=True)
            for record in response.records:
                key, value = (getattr(record, name) if record.HasField(name) else None for name in ("key", "value"))
                rows.append(Row(record.partition, record.offset, key, value))
            is_at_end = response.next_offset >= response.end_offset
            expect(is_at_end or response.next_offset > offset, "gateway", f"it stays at {offset} of {topic.name}")
            offset = None if is_at_end else response.next_offset
    agree("gateway", topic, rows, topic.rows())


@reader()
def confluent(world, topic):
    settings = {
        "group.id": "unused",
        "enable.partition.eof": True,
        "enable.auto.commit": False,
        "fetch.wait.max.ms": 10,
    }
    rows = []
    ended = set()
    with confluent_kafka.Consumer(world.site.librdkafka | settings) as consumer:
        beginning = confluent_kafka.OFFSET_BEGINNING
        consumer.assign([confluent_kafka.TopicPartition(*name, beginning) for name in partitions_of(topic)])
        while len(ended) < topic.partition_count:
            message = consumer.poll(WAIT_S)
            expect(message is not None, "confluent", f"it does not reach the end of {topic.name}, after {rows}")
            if message.error():
                ended.add(message.partition())
            else:
                rows.append(Row(message.partition(), message.offset(), message.key(), message.value()))
    agree("confluent", topic, by_partition(rows), topic.rows())


@reader()
def kafka_python(world, topic):
    settings = {"isolation_level": "read_committed", "auto_offset_reset": "earliest", "fetch_max_wait_ms": 10}
    rows = []
    with closing(kafka.KafkaConsumer(bootstrap_servers=world.site.kafka_servers, **settings)) as consumer:
        partitions = [kafka.TopicPartition(*name) for name in partitions_of(topic)]
        consumer.assign(partitions)
        ends = consumer.end_offsets(partitions)

        def is_at_end():
            rows.extend(row_of(record) for polled in consumer.poll(20).values() for record in polled)
            return all(consumer.position(partition) >= ends[partition] for partition in partitions)

        wait_until(is_at_end, "kafka_python", lambda: f"it does not reach {ends}, after {rows}")
    agree("kafka_python", topic, by_partition(rows), topic.rows())


@reader()
def fetch(world, topic):
    """Kafka's Fetch as kafka-go uses it. It fails at an empty batch, and goes on after the last record that it got."""
    for partition in range(topic.partition_count):
        unread = [row.offset for row in topic.rows() if row.partition == partition]
        offset = topic.starts[partition]
        while headers := asyncio.run(_fetch_headers(world.site, topic.name, partition, offset)):
            place = f"{topic.name}-{partition} from {offset}"
            next_offset = offset
            for header in headers:
                offsets = [
                    row.offset for row in topic.rows() if row.partition == partition and _has(header, row.offset)
                ]
                expect(header.record_count, "empty batch", f"{place} has one at {header.base_offset}")
                is_known = header.record_count == len(offsets) or header.base_offset < topic.starts[partition]
                expect(is_known or header.is_transactional, "fetch", f"{place} has {header}, beside {topic.rows()}")
                unread = [each for each in unread if each not in offsets]
                next_offset = offsets[-1] + 1 if offsets else header.next_offset
            if next_offset <= offset:
                break
            offset = next_offset
        expect(not unread, "fetch", f"it stays at {offset} of {topic.name}-{partition}, and never gets {unread}")


def _has(header, offset):
    return header.base_offset <= offset <= header.last_offset


async def _fetch_headers(site, name, partition, offset):
    host, _, port = site.kafka_servers.split(",")[site.cluster.leader_of(name, partition) - 1].rpartition(":")
    version = _VERSION_OF_KAFKA_GO
    wanted = part(
        "fetch", version, "FetchPartition", partition=partition, fetch_offset=offset, partition_max_bytes=2**20
    )
    topics = (part("fetch", version, "FetchTopic", topic=name, partitions=(wanted,)),)
    fields = {"max_wait": timedelta(0), "min_bytes": 0, "topics": topics, "forgotten_topics_data": ()}
    async with KafkaClient.connect(host, int(port)) as client:
        [response] = (await client.call("fetch", version, **fields)).responses
    [result] = response.partitions
    expect(not result.error_code, "fetch", f"{result.error_code!r} at {offset} of {name}-{partition}")
    return [header for _, header in batches(result.records or b"")]


def _read_with_go(library, world, topic):
    """Returns pairs of a partition and an offset, and those that it should return. The program waits for the last."""
    wanted = [row[:2] for row in topic.rows()]
    places = []
    for partition, last in dict(wanted).items():
        offsets = read_offsets(library, world.site.kafka_servers, topic.name, partition, last)
        places += [(partition, offset) for offset in offsets]
    return places, wanted


@reader(is_slow=True)
def franz_go(world, topic):
    agree("franz_go", topic, *_read_with_go("franz-go", world, topic))


@reader(is_slow=True)
def kafka_go(world, topic):
    """It knows no transactions, so it also returns their markers and aborted records. `fetch` looks at those."""
    places, wanted = _read_with_go("kafka-go", world, topic)
    agree("kafka_go", topic, [place for place in places if place in wanted], wanted)


# --- the command, the console and tables -------------------------------------------------------------------------


def _bytes_of(line, name):
    if f"{name}_base64" in line:
        return base64.b64decode(line[f"{name}_base64"])
    return None if line[name] is None else line[name].encode()


def _rows_of_lines(lines):
    return by_partition(
        Row(line["partition"], line["offset"], _bytes_of(line, "key"), _bytes_of(line, "value")) for line in lines
    )


def _consumed_lines(world, topic, *options):
    return list(map(json.loads, world.site.klamm("consume", topic.name, "--json", *options).splitlines()))


@reader()
def command(world, topic):
    agree("command", topic, _rows_of_lines(_consumed_lines(world, topic, "--raw", "--offset", ":end")), topic.rows())


@reader()
def command_latest(world, topic):
    if not topic.scattered_keys():
        rows = [row for row in _rows_of_lines(_consumed_lines(world, topic, "--raw", "--latest")) if row.key]
        agree("command_latest", topic, sorted(rows), latest_rows(topic.rows()))


@reader()
def schemas(world, topic):
    """Each value decodes with the schema that it was written with."""
    if wanted := {record.row[:2]: decoded_value(record) for record in topic.present() if record.schema_version}:
        lines = _consumed_lines(world, topic, "--offset", ":end", "--registry-url", world.site.registry_url())
        got = {(line["partition"], line["offset"]): line["value_decoded"] for line in lines if "value_decoded" in line}
        agree("schemas", topic, got, wanted)


@reader(is_slow=True)
def console(world, topic):
    """The file that a search saves, in both directions."""
    from harness.console_browser import browser
    from klamm.console.records.contents import Contents
    from klamm.console.visitors import Visitors

    async def search(*queries):
        visitors = Visitors(world.site.servers, None, with_login=False, contents=Contents(None))
        address = f"/topics/{topic.name}/messages.jsonl"
        async with browser(visitors) as client:
            await client.get(f"/?token={visitors.token}")
            try:
                return [(await client.get(address, params=query)).text for query in queries]
            finally:
                await visitors.close()

    of_all, of_one_key = (
        list(map(json.loads, text.splitlines()))
        for text in asyncio.run(search({"start": "oldest"}, {"start": "newest", "key": "ann"}))
    )
    expect(all("offset" in line for line in (*of_all, *of_one_key)), "console", f"it has {of_all} and {of_one_key}")
    agree("console", topic, sorted(_rows_of_lines(of_all)), topic.rows())
    agree("console", topic, sorted(_rows_of_lines(of_one_key)), [row for row in topic.rows() if row.key == b"ann"])


def _rows_of_table(table, partition_column="_partition"):
    rows = (Row(row[partition_column], row["_offset"], row["_key"], row["_value"]) for row in table.to_pylist())
    return sorted(rows, key=lambda row: row[:2])


def _scanned(world, topic, **arguments):
    from klamm.tables import scan

    return _rows_of_table(
        scan(topic.name, raw=True, progress=False, **arguments, **world.site.servers).reader().read_all()
    )


@reader()
def scan(world, topic):
    agree("scan", topic, _scanned(world, topic), topic.rows())


@reader()
def scan_latest(world, topic):
    if not topic.scattered_keys() and all(row.key is not None for row in topic.rows()):
        agree("scan_latest", topic, _scanned(world, topic, latest=True), latest_rows(topic.rows()))


def _sunk(world, topic, *, upsert):
    """Lets a sink continue its table, and returns the rows. After it has missed something for good, it may refuse."""
    from klamm.tables import SinkError, sink
    from klamm.tables.iceberg.catalog import open_catalog

    def copy_into(folder):
        sink(topic.name, folder, upsert=upsert, raw=True, until_end=True, **world.site.servers)

    if (topic, upsert) not in world.tables:
        world.tables[topic, upsert] = world.new_folder()
    try:
        copy_into(world.tables[topic, upsert])
    except SinkError:
        if not topic.has_lost_history():
            raise
        world.tables[topic, upsert] = world.new_folder()
        copy_into(world.tables[topic, upsert])
    admin = world.site.admin  # the model knows of only one group that holds tombstones
    admin.delete_consumer_groups([name for name in group_ids(admin) if name.startswith("klamm-sink-")])
    table = open_catalog(world.tables[topic, upsert]).load_table(f"default.{topic.name}").scan().to_arrow()
    return _rows_of_table(table, "_topic_partition") if table.num_rows else []


@reader(is_slow=True)
def sink(world, topic):
    """The table keeps what the topic has deleted since."""
    rows = _sunk(world, topic, upsert=False)
    topic.verify_written(rows, "sink")
    needed = [record.row for record in topic.present() if not record.may_go]
    agree("sink", topic, [row for row in rows if row in needed], needed)


@reader(is_slow=True)
def upsert_sink(world, topic):
    if not topic.scattered_keys():
        rows = _sunk(world, topic, upsert=True)
        topic.verify_written(rows, "upsert_sink")
        topic.verify_latest(rows, "upsert_sink")
        needed = [row for row in latest_rows(topic.rows()) if row.key not in topic.keys_with_gaps]
        agree("upsert_sink", topic, [row for row in rows if row in needed], needed)


@reader()
def standby(world, topic):
    """It compacts by itself, so it need not have the same old values as the primary."""
    if world.standby is not None:
        world.copy_to_standby()
        rows = list(map(row_of, world.standby.read(topic.name)))
        topic.verify(rows, world.standby.starts(topic), "standby")
