"""What a running Apache Kafka does, for what Klamm must leave alone or do alike.

Klamm's programs are pointed at its data folder while it writes there. Klamm's logs have Kafka's format, so a broker
would take Kafka's logs for its own after kill -9, and repair them.

Its answers to the batches in harness/strange_batches.py are those that the tests of Klamm's answers rely on. Logs
with transactions that one has written are taken over by the other.
"""

import asyncio
import re
import shutil
import struct
import subprocess
import sys
import threading
import time
import uuid
from contextlib import closing
from pathlib import Path
from uuid import UUID

import pytest
from benchmarks.apache_kafka import ApacheKafka, version
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from contract.access_by_request.kafka_side import outcomes_of_kafka
from contract.access_by_request.page import PAGE, recorded
from contract.kafka_clients import create_topic
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.timed_out_requests import OF_KAFKA, responses
from harness.committed_reader import read_committed
from harness.folder_state import folder_state
from harness.kafka_client import KafkaClient, produce_one
from harness.klamm_command import run_klamm
from harness.log_builder import append, end, write
from harness.strange_batches import STRANGE
from harness.waiting import WAIT_S
from klamm.broker.log.checkpoints.last_run import LastRun
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.recovery.loader import LogPlace
from klamm.broker.log.recovery.open_log import create_log, load_log
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.client import Admin
from klamm.node.process.file_system import RealFileSystem
from klamm.proto.errors import NodeNotReadyError
from klamm.proto.identifiers import Offset, ProducerId
from klamm.proto.identifiers import TopicPartition as KlammPartition

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

REWRITTEN = re.compile(r".*-checkpoint(\.tmp)?|(?!idle-).*-\d+(\.\w+-delete)?")
"""What Kafka itself changes: checkpoints, and all logs but one. It compacts or deletes the topics of other tests."""
TOPIC = "transactions"
SEGMENT_BYTES = 1 << 20
ENTRY = struct.Struct(">hqqqq")


def programs(folder: Path, scratch: Path) -> dict[str, list[str]]:
    """Commands that start each kind of node with this data folder. unit/*/test_refused_start.py has the other cases."""
    broker, controller = scratch / "broker.properties", scratch / "controller.properties"
    broker.write_text(
        f"node.id=1\nlog.dirs={folder}\nlisteners=GRPC://127.0.0.1:0\ncontroller.quorum.bootstrap.servers=127.0.0.1:1\n"
    )
    controller.write_text(f"node.id=1\ncontroller.quorum.voters=1@127.0.0.1:0\nmetadata.log.dir={folder}\n")
    return {
        "broker": ["klamm.broker", "--config", str(broker)],
        "controller": ["klamm.controller", "--config", str(controller), "--new-quorum"],
        "node": ["klamm.deploy.node", "--config", str(folder.parent / "server.properties"), "--new-quorum"],  # Kafka's
    }


def test_klamms_command_and_client_say_that_they_have_met_kafka(kafka: ApacheKafka) -> None:
    refused = run_klamm("topics", "list", "--bootstrap-servers", kafka.servers, is_known=True)
    assert refused.returncode == 1 and refused.stderr.startswith(f"klamm: {kafka.servers} is Apache Kafka or")
    with Admin(bootstrap_servers=kafka.servers) as admin, pytest.raises(NodeNotReadyError, match="Apache Kafka"):
        admin.check_connection()


def test_kafkas_responses_after_a_time_out_are_those_that_klamm_is_tested_for(kafka: ApacheKafka, name: str) -> None:
    assert asyncio.run(responses(kafka.servers, name)) == OF_KAFKA


def test_a_running_kafka_notices_nothing(kafka: ApacheKafka, tmp_path: Path) -> None:
    folder, errors = kafka.data_folder(1), list[KafkaError | None]()
    create_topic(kafka.servers, "idle", 1)
    create_topic(kafka.servers, "busy", 1)
    producer = Producer({"bootstrap.servers": kafka.servers, "error_cb": errors.append})
    for number in range(1000):
        producer.produce("idle", b"%d" % number)
    producer.flush()

    def delivered(error: KafkaError | None, _: Message) -> None:
        errors.append(error)

    def write() -> None:
        while not refused.is_set():
            producer.produce("busy", b"x" * 1000, on_delivery=delivered)
            producer.poll(0.001)

    def state() -> dict[str, tuple[int, int, bytes]]:
        return {name: of for name, of in folder_state(folder, REWRITTEN.fullmatch).items() if name != "."}

    before, refused = state(), threading.Event()
    assert any(name.startswith("idle-0/") for name in before)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        started = {
            name: subprocess.Popen([sys.executable, "-P", "-m", *command], stderr=subprocess.PIPE, text=True)
            for name, command in programs(folder, tmp_path).items()
        }
        said = {name: process.communicate(timeout=WAIT_S)[1] for name, process in started.items()}
    finally:
        refused.set()
        writer.join()
    for name, text in said.items():
        assert "has the data of node 1 of the Apache Kafka cluster" in text, f"{name}: {text}"
        assert started[name].returncode in (1, 2)
    assert producer.flush(WAIT_S) == 0
    assert errors and not any(errors)
    after = state()
    # Only names are compared, because pytest needs gigabytes to show the difference of Kafka's indexes.
    assert [name for name in before | after if before.get(name) != after.get(name)] == []

    settings = {"bootstrap.servers": kafka.servers, "group.id": "g", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe(["idle", "busy"])
        records = consumer.consume(1000 + len(errors), timeout=WAIT_S)
    assert [record.error() for record in records] == [None] * (1000 + len(errors))


async def test_kafka_answers_as_the_table_says(kafka: ApacheKafka) -> None:
    names = {tuple(strange.topic.items()): f"topic-{uuid.uuid4().hex}" for strange in STRANGE.values()}
    for config, name in names.items():
        await asyncio.to_thread(create_topic, kafka.servers, name, 1, **dict(config))

    responses, expected = {}, {}
    async with KafkaClient.connect(*kafka.addresses[1]) as client:
        for name, strange in STRANGE.items():
            batch = strange.batch(int(time.time() * 1000))
            response = await produce_one(client, names[tuple(strange.topic.items())], batch)
            wrong = tuple(error.batch_index for error in response.record_errors)
            responses[name] = (response.error_code.value, wrong)
            expected[name] = (strange.error, strange.wrong_records)
    assert responses == expected


def write_with_kafka(servers: str) -> int:
    """Transactions of three producers that begin in turns and end in another order; the last one stays open. Returns
    how many records were committed.
    """
    create_topic(servers, TOPIC, 1, **{"segment.bytes": str(SEGMENT_BYTES)})
    # Kafka must not abort the open one while another test looks at its files.
    settings = {"bootstrap.servers": servers, "transaction.timeout.ms": 600_000}
    producers = [Producer({**settings, "transactional.id": f"t{number}"}) for number in range(3)]
    committed = 0
    for producer in producers:
        producer.init_transactions(WAIT_S)
    for number in range(12):
        for producer in producers:
            producer.begin_transaction()
            for _ in range(10):
                producer.produce(TOPIC, b"%02d" % number * 4000)
            producer.flush(WAIT_S)
        for index, producer in enumerate(reversed(producers)):
            if (number + index) % 3:
                producer.abort_transaction(WAIT_S)
            else:
                producer.commit_transaction(WAIT_S)
                committed += 10
    producers[0].begin_transaction()
    producers[0].produce(TOPIC, b"open")
    producers[0].flush(WAIT_S)
    return committed


def consume(servers: str, count: int) -> list[tuple[int, bytes | None]]:
    """Offsets and values of what a consumer gets from Kafka under read_committed."""
    settings = {"bootstrap.servers": servers, "group.id": "none", "enable.auto.commit": False}
    with closing(Consumer({**settings, "isolation.level": "read_committed"})) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        records = consumer.consume(count, timeout=WAIT_S) + consumer.consume(1, timeout=1)
    assert [record.error() for record in records] == [None] * count
    return [(record.offset(), record.value()) for record in records]  # type: ignore[misc]


def opened(folder: Path, *, clean: bool) -> PartitionLog:
    """Klamm's log in this folder."""
    place = LogPlace(KlammPartition(TOPIC, 0), UUID(int=1), str(folder))
    return load_log(
        RealFileSystem(),
        DescriptorPool(100),
        place,
        LogConfig(segment_bytes=SEGMENT_BYTES),
        LastRun(clean),
        now_ms=0,
    )


def indexes(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.glob("*.txnindex") if path.stat().st_size}


def seen(log: PartitionLog) -> list[tuple[int, bytes | None]]:
    return [(record.offset, record.value) for record in read_committed(log, 0)]


def test_kafka_answers_each_request_as_the_page_about_access_says(kafka: ApacheKafka) -> None:
    """Klamm is compared with a record of these responses, because not every machine has Java."""
    assert asyncio.run(outcomes_of_kafka(kafka)) == recorded(), "run: python -m contract.access_by_request"
    assert f"Apache Kafka {version()} " in PAGE.read_text(encoding="utf-8")


def test_each_takes_over_what_the_other_has_written(kafka: ApacheKafka, tmp_path: Path) -> None:
    expected = consume(kafka.servers, write_with_kafka(kafka.servers))
    folder, killed, stopped = kafka.data_folder(1) / f"{TOPIC}-0", tmp_path / "killed", tmp_path / "stopped"
    shutil.copytree(folder, killed)  # while it runs: kill -9 would leave the same files
    of_kafka = indexes(killed)
    assert len(of_kafka) > 2
    for name in of_kafka:  # all of them must be made again from the batches
        (killed / name).unlink()
    for path in killed.glob("*.snapshot"):
        path.unlink()
    log = opened(killed, clean=False)
    assert indexes(killed) == of_kafka
    assert seen(log) == expected

    kafka.stop()
    shutil.copytree(folder, stopped)
    log = opened(stopped, clean=True)
    assert seen(log) == expected
    entries = [entry for data in of_kafka.values() for entry in ENTRY.iter_unpack(data)]
    found = log.aborted_transactions(Offset(0), log.log_end_offset)
    assert found == sorted(((entry[1], entry[2]) for entry in entries), key=lambda each: each[1])
    first_open = log.last_stable_offset(log.log_end_offset)
    assert log.read(first_open, max_bytes=1, end_offset=log.log_end_offset).endswith(b"open\x00")

    producer_id = next(each for each in log.derived.producers if log.open_transaction(ProducerId(each)) is not None)
    epoch, leader_epoch = log.open_transaction(ProducerId(producer_id)), log.derived.epoch_cache.latest_epoch
    assert epoch is not None and leader_epoch is not None
    end(log, producer_id, epoch=epoch, coordinator_epoch=100, leader_epoch=leader_epoch)
    for number in range(600):  # ids that no other producer has
        write(log, 10**6, b"%d" % number * 1000, epoch=number, leader_epoch=leader_epoch)
        append(log, b"plain", epoch=leader_epoch)
        end(log, 10**6, epoch=number + 1, version=2, commits=number % 2 == 0, leader_epoch=leader_epoch)
    log.close()
    shutil.rmtree(folder)
    shutil.copytree(stopped, folder)
    kafka.start_node(1)
    assert consume(kafka.servers, len(expected) + 1 + 600 + 300) == seen(opened(stopped, clean=True))


def test_dump_log_reads_our_index_and_snapshot(tmp_path: Path) -> None:
    try:
        tools = KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    place = LogPlace(KlammPartition(TOPIC, 0), UUID(int=1), str(tmp_path))
    log = create_log(RealFileSystem(), DescriptorPool(100), place, LogConfig(), 0)
    write(log, 7, b"a", epoch=3)
    write(log, 8, b"b")
    end(log, 7, epoch=4, version=2, commits=False, coordinator_epoch=5)
    log.close()
    files = ",".join(map(str, [*tmp_path.glob("*.txnindex"), *tmp_path.glob("*.snapshot"), *tmp_path.glob("*.log")]))
    output = tools.run("kafka-dump-log", "--files", files, "--print-data-log")
    assert "producerId: 7 firstOffset: 0 lastOffset: 2 lastStableOffset: 1" in output
    assert "producerId: 7 producerEpoch: 4 coordinatorEpoch: 5 currentTxnFirstOffset: OptionalLong.empty" in output
    assert "producerId: 8 producerEpoch: 0 coordinatorEpoch: -1 currentTxnFirstOffset: OptionalLong[1]" in output
    assert "endTxnMarker: ABORT coordinatorEpoch: 5" in output
