"""What producers hear of batches that are not as they should be, and what is stored of those that Kafka corrects."""

import time
from pathlib import Path

import pytest
from harness.kafka_client import produce_one
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does
from harness.strange_batches import COMPACTED, INVALID_RECORD, INVALID_TIMESTAMP, NONE, STRANGE, batch, record
from klamm.proto.identifiers import Offset, TopicPartition
from klamm.proto.records.batch import batches, check_batch, parse_header
from klamm.proto.records.compression import records_of
from klamm.proto.records.scan import scan_records


def stored(broker: OneBroker, topic: str, offset: int) -> bytes:
    """The batch at this offset, with a valid CRC."""
    found = broker.replica_manager.partitions.get(topic, 0)
    assert found is not None
    data = found.log.read(Offset(offset), max_bytes=1 << 20, end_offset=found.log.log_end_offset)
    position, _ = next(iter(batches(data)))
    header = check_batch(data, position)
    return bytes(data[position : position + header.size_bytes])


def test_each_batch_is_answered_as_kafka_answers_it(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            for number, (name, strange) in enumerate(STRANGE.items()):
                topic = f"topic-{number}"
                await broker.create_topic(topic, [1], **strange.topic)
                now_ms = int(time.time() * 1000)
                response = await produce_one(client, topic, strange.batch(now_ms))
                wrong = tuple(error.batch_index for error in response.record_errors)
                assert (name, response.error_code.value, wrong) == (name, strange.klamm_error, strange.wrong_records)
                assert bool(response.error_message) == bool(response.error_code.value), name
                if response.error_code.value:
                    continue
                written = stored(broker, topic, response.base_offset)
                records = scan_records(records_of(written, parse_header(written)), strange.count)
                assert [delta for _, _, delta, _, _ in records] == list(range(strange.count)), name

    run_as_a_broker_does(main())


@pytest.mark.hole("max-timestamp")
def test_a_record_is_found_by_its_time_wherever_it_is_in_its_batch(tmp_path: Path) -> None:
    """kafka-go's Conn.WriteMessages writes the time of the last record into the header as the largest."""

    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            await broker.create_topic("topic", [1])
            now_ms = int(time.time() * 1000)
            records = b"".join(record(number, time=delta) for number, delta in enumerate((0, 20, 10)))
            await produce_one(client, "topic", batch(records, 3, now_ms=now_ms, newest=10))
            found = await broker.replica_manager.list_offset(TopicPartition("topic", 0), now_ms + 15, None)
            assert (found.offset, found.timestamp) == (1, now_ms + 20)
            replica = broker.replica_manager.partitions.get("topic", 0)
            assert replica is not None
            assert replica.log.max_timestamp() == (now_ms + 20, 1)

    run_as_a_broker_does(main())


def test_a_broker_that_does_not_validate_records_trusts_the_header(tmp_path: Path) -> None:
    async def main() -> None:
        async with one_broker(tmp_path, validates_records=False) as (broker, served), served.client() as client:
            await broker.create_topic("topic", [1])
            await broker.create_topic("compacted", [1], **COMPACTED)
            now_ms = int(time.time() * 1000)
            responses = []
            for topic, name in (
                ("topic", "gzip that is none"),
                ("topic", "a negative count"),
                ("compacted", "gzip that is none"),
            ):
                responses.append((await produce_one(client, topic, STRANGE[name].batch(now_ms))).error_code.value)
            far = batch(record(), 1, now_ms=now_ms, newest=10**9)
            responses.append((await produce_one(client, "topic", far)).error_code.value)
            assert responses == [NONE, INVALID_RECORD, INVALID_RECORD, INVALID_TIMESTAMP]

    run_as_a_broker_does(main())
