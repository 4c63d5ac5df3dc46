"""Delayed records and docs/use/delays.md, with real brokers."""

import asyncio
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import uuid4

import confluent_kafka
import grpc
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from harness.plain_records import PlainClient
from harness.samples import KAFKA_SERVERS, run_python, run_shell, sample
from harness.waiting import PROMPT_MS, WAIT_MS, wait_for
from klamm.client import (
    Admin,
    AsyncProducer,
    ConfigResource,
    Consumer,
    KafkaError,
    NewTopic,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster
from klamm.proto import records_pb2 as pb
from klamm.proto.errors import (
    InvalidRecordError,
    InvalidTopicError,
    PolicyViolationError,
    TopicAuthorizationFailedError,
)
from klamm.testing import Kit


def values(klamm: Kit) -> set[bytes | None]:
    return {record.value for record in klamm.topic("mails").records()}


@pytest.mark.rules("D1")
def test_records_arrive_when_they_are_due_in_real_and_in_moved_time(klamm: Kit, tmp_path: Path) -> None:
    run_shell(sample("delay-command"), tmp_path)
    run_python(sample("delay-send"), tmp_path, klamm.environment())
    run_python(sample("delay-confluent", {KAFKA_SERVERS: klamm.bootstrap_servers}), tmp_path)

    async def send_in_transactions() -> None:
        async with AsyncProducer(transactional_id="sender", value_serializer=str.encode) as producer:
            await producer.init_transactions()
            for value, end in (("aborted", producer.abort_transaction), ("soon", producer.commit_transaction)):
                await producer.begin_transaction()
                await producer.send_and_wait("mails", value, delay=0.5)
                await end()

    sent_ms = time.time() * 1000
    asyncio.run(send_in_transactions())
    (soon,) = klamm.topic("mails").wait_for(1)
    assert soon.value == b"soon" and soon.timestamp >= sent_ms + 500
    klamm.topic("mails", settings={"klamm.keeps.jobs": False})  # so that jobs expire without a worker
    klamm.time.advance(days=29)
    assert values(klamm) == {b"welcome", b"nudge", b"reminder", b"digest"}  # retention counts from the arrival
    klamm.time.advance(days=1)
    assert b"renewal" in values(klamm)
    with Producer() as producer:
        producer.send("mails", b"afterwards", delay=timedelta(days=1)).get()
    klamm.time.advance(hours=23, minutes=59)
    assert b"afterwards" not in values(klamm)
    klamm.time.advance(minutes=1)
    assert b"afterwards" in values(klamm)


@pytest.mark.job("main-paths")
@pytest.mark.rules("D5")
def test_released_jobs_wait_in_the_ladder_and_return_to_their_group_alone(klamm: Kit) -> None:
    def end_offset() -> int:
        with Consumer() as consumer:
            (offset,) = consumer.end_offsets([TopicPartition("mails", 0)]).values()
        return offset

    queue, audit = klamm.queue("mailers", "mails", attempts=3, backoff_s=600), klamm.queue("audit", "mails")
    klamm.topic("mails").seed(["ann"])
    with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS) as worker:
        with pytest.raises(KafkaError, match="366"):
            (job := next(worker)).release(delay=timedelta(days=367))
        job.release(delay=timedelta(days=2)).get()
        klamm.time.advance(hours=47)
        assert end_offset() == 1
        klamm.time.advance(hours=1)
        job = next(worker)
        assert job.delivery_count == 1
        job.release().get()
    klamm.time.advance(minutes=10)
    settings = {"bootstrap.servers": klamm.bootstrap_servers, "share.acknowledgement.mode": "explicit"}
    with closing(confluent_kafka.ShareConsumer({**settings, "group.id": "mailers"})) as other:
        other.subscribe(["mails"])
        for attempt in (2, 3):
            (record,) = wait_for(lambda: other.poll(0.1))
            assert (record.value(), record.delivery_count()) == (b"ann", attempt)
            other.acknowledge(record, confluent_kafka.AcknowledgeType.RELEASE)
            other.commit_sync()
            klamm.time.advance(minutes=20)
    queue.wait_drained()
    assert [each.delivery_count for each in queue.dead_letters()] == [3]
    with ShareConsumer("mails", group_id="audit", consumer_timeout_ms=WAIT_MS) as worker:
        next(worker).accept()
        audit.wait_drained()
    assert end_offset() == 4
    assert len(klamm.topic("mails").records()) == 1


def test_a_worker_cannot_delay_a_job_of_a_topic_without_a_ladder(klamm: Kit) -> None:
    with Admin() as admin:
        admin.ensure_queue("plain", delays=False)
    klamm.topic("plain").seed(["ann", "ben"])
    with ShareConsumer("plain", group_id="plain", concurrency=2, consumer_timeout_ms=PROMPT_MS) as worker:
        first, second = next(worker), next(worker)
        refused, accepted = first.release(delay=3600), second.accept()
        accepted.get()
        with pytest.raises(InvalidTopicError, match="klamm queues setup"):
            refused.get()
        with next(worker) as job:
            assert (job.value, job.delivery_count) == (b"ann", 1)
        with pytest.raises(InvalidTopicError):
            worker.flush()


@pytest.mark.klamm_allow_warnings("refused_records")
def test_the_command_publish_and_a_serializer_of_the_registry_send_delayed_records(klamm: Kit, tmp_path: Path) -> None:
    due = datetime.now(UTC) + timedelta(hours=1)
    run_shell(f"klamm queues setup mails\necho at | klamm produce mails --at {due:%Y-%m-%dT%H:%M:%S}Z", tmp_path)
    with PlainClient(klamm.grpc_bootstrap_servers.split(",")[0]) as client:
        header = pb.Header(key="deliverAfter", value=b"%d" % (due.timestamp() * 1000))
        client.publish("mails.delayed", pb.NewRecord(value=b"published", headers=[header]))
        with pytest.raises(grpc.RpcError, match="deliverAfter"):
            client.publish("mails.delayed", pb.NewRecord(value=b"without a time"))
        with pytest.raises(grpc.RpcError, match="Only brokers"):
            client.publish("mails.ladder", pb.NewRecord(headers=[header]))
    with SchemaRegistryClient({"url": klamm.registry_url}) as registry:
        with Producer(value_serializer=AvroSerializer(registry, '"string"')) as producer:
            producer.send("mails", "avro", at=due).get()
        assert registry.get_subjects() == ["mails-value"]
    klamm.time.advance(minutes=58)
    assert not values(klamm)
    klamm.time.advance(minutes=2)
    assert len(values(klamm) - {b"at", b"published"}) == 1 and len(values(klamm)) == 3


@pytest.mark.klamm_allow_warnings("refused_records")
def test_what_cannot_be_delivered_is_refused(klamm: Kit) -> None:
    with Admin() as admin, Producer() as producer:
        admin.create_topics([NewTopic("plain"), NewTopic("plain.delayed")])
        with pytest.raises(InvalidTopicError, match="klamm queues setup"):
            producer.send("plain", b"", delay=1)
        with pytest.raises(InvalidTopicError, match="delete it"):
            admin.ensure_queue("plain")
        admin.ensure_queue("plain", delays=False)

        admin.ensure_queue("mails")
        mistakes: list[dict[str, Any]] = [{"delay": each} for each in (-1, float("nan"), "1", timedelta(days=367))]
        mistakes += {"at": datetime.now()}, {"at": datetime.now(UTC), "delay": 1}, {"delay": 1, "partition": 0}
        for mistake in mistakes:
            with pytest.raises(KafkaError):
                producer.send("mails", b"", **mistake)
        with pytest.raises(InvalidRecordError, match="deliverAfter"):
            producer.send("mails.delayed", b"").get()
        with pytest.raises(InvalidTopicError, match="Only brokers"):
            producer.send("mails.ladder", b"", headers=[("deliverAfter", b"1")]).get()

        admin.delete_topics(["mails"])
        with pytest.raises(InvalidTopicError, match="delete it too"):
            admin.ensure_queue("mails", topics=["mails"])
        binding = {"delay.topic.id": str(admin.describe_topics(["mails"])[0].topic_id)}
        admin.alter_configs([ConfigResource("topic", name, binding) for name in ("mails.ladder", "mails.delayed")])
        klamm.time.advance(seconds=1)  # all brokers have the metadata
        producer.send("mails", b"old", delay=3600).get()
        admin.delete_topics(["mails"])
        klamm.wait_until(lambda: "was deleted" in str(admin.describe_cluster().problems.faults))


@pytest.mark.work_for_users("Delivering a delayed record")
def test_write_on_the_topic_covers_its_inbox_and_nothing_else_does(secure_cluster: LocalCluster) -> None:
    own, other = (f"delays-{uuid4().hex[:8]}" for _ in range(2))
    secure_cluster.allow("app", "all", topic=f"{other}.delayed")
    secure_cluster.allow("app", "write", topic=own)
    settings = secure_cluster.client_settings("klamm")
    with Admin(**secure_cluster.client_settings("klamm", "admin")) as admin, Admin(**settings) as app:
        for name in (own, other):
            admin.ensure_queue(name)
        with Producer(**settings) as producer:
            producer.send(own, b"", delay=60).get()
            with pytest.raises(TopicAuthorizationFailedError):
                producer.send(other, b"", delay=60).get()
        binding = {"delay.topic.id": str(wait_for(lambda: app.describe_topics([f"{other}.delayed"]))[0].delays_for)}
        with pytest.raises(TopicAuthorizationFailedError, match="Write"):
            app.alter_configs([ConfigResource("topic", f"{other}.delayed", binding)])
        admin.delete_topics(name + suffix for name in (own, other) for suffix in (".delayed", ".ladder", ""))


@pytest.mark.work_for_users("Retrying a released job")
def test_a_reader_delays_jobs_only_in_the_topics_of_its_queue(secure_cluster: LocalCluster) -> None:
    queue = f"delays-{uuid4().hex[:8]}"
    own = f"{queue}-own"
    other = f"{queue}-other"
    secure_cluster.allow("app", "read", topic=f"{queue}*", group=queue)
    settings = secure_cluster.client_settings("klamm", "admin")
    with Admin(**settings) as admin, Producer(**settings) as producer:
        admin.ensure_queue(queue, topics=[own])
        admin.ensure_queue(other)
        reader = secure_cluster.client_settings("klamm")
        with ShareConsumer(own, other, group_id=queue, consumer_timeout_ms=WAIT_MS, **reader) as worker:
            producer.send(own, b"").get()
            next(worker).release(delay=3600).get()
            producer.send(other, b"").get()
            with pytest.raises(InvalidTopicError, match="Write"):
                next(worker).release(delay=3600).get()
            with pytest.raises(InvalidTopicError):
                worker.flush()
        assert (admin.count_scheduled([own]), admin.count_scheduled([other])) == (1, 0)
        admin.delete_topics(name for name in admin.list_topics() if queue in name)


@pytest.mark.work_for_users("Delivering a delayed record")
@pytest.mark.klamm_allow_warnings("refused_records")
def test_a_full_inbox_refuses_records_until_its_ladder_is_emptied(klamm: Kit, tmp_path: Path) -> None:
    def is_taken(value: bytes) -> bool:
        try:
            producer.send("mails", value, delay=3600).get()
        except PolicyViolationError:
            return False
        return True

    with Admin() as admin, Producer() as producer:
        admin.create_topics([NewTopic("mails", 1, topic_configs={"retention.bytes": "100000"})])
        admin.ensure_delays("mails")
        assert is_taken(bytes(200_000))
        wait_for(lambda: not is_taken(b"refused"))
        producer.send("mails", b"now").get()
        run_shell(sample("delay-empty"), tmp_path)
        wait_for(lambda: is_taken(b"later"))
    klamm.time.advance(hours=2)
    assert values(klamm) == {b"now", b"later"}
