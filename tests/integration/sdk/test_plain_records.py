"""Plain records over gRPC: any broker serves any partition, also while leaders move."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event
from urllib.request import urlopen
from uuid import uuid4

import grpc
import pytest
from harness.plain_records import PlainClient, error_of, logged_in
from harness.waiting import PROMPT_S, WAIT_S, wait_for
from klamm.client import (
    AccessControlFilter,
    Admin,
    ClientQuota,
    ConfigResource,
    ConfigResourceType,
    Consumer,
    NewTopic,
    Producer,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster
from klamm.proto import records_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.records.key_hash import partition_for_key

NONE, NOT_HELD = ErrorCode.NONE, ErrorCode.INVALID_RECORD_STATE


@pytest.fixture
def clients(plain_cluster: LocalCluster) -> Iterator[dict[int, PlainClient]]:
    """By broker."""
    with ExitStack() as stack:
        addresses = enumerate(plain_cluster.bootstrap_servers.split(","), 1)
        yield {broker: stack.enter_context(PlainClient(address)) for broker, address in addresses}


@pytest.fixture
def admin(plain_cluster: LocalCluster) -> Iterator[Admin]:
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        yield admin


def new_topic(admin: Admin, partitions: int = 3, **configs: str) -> str:
    name = f"plain-{uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, partitions, topic_configs=configs)])
    return name


def jobs(count: int, partitions: int = 3) -> list[pb.NewRecord]:
    return [pb.NewRecord(value=b"%d" % number, partition=number % partitions) for number in range(count)]


@pytest.mark.job("main-paths")
def test_every_broker_writes_and_reads_every_partition(admin: Admin, clients: dict[int, PlainClient]) -> None:
    topic = new_topic(admin, **{"retention.ms": "-1"})  # or retention may delete these old records
    headers = [pb.Header(key="empty", value=b""), pb.Header(key="null")]
    keyed = [pb.NewRecord(key=b"%d" % n, value=b"v", headers=headers, timestamp_ms=1_000 + n) for n in range(20)]
    published = clients[1].publish(topic, *keyed, pb.NewRecord(key=b"", partition=2))
    assert [each.partition for each in published] == [*(partition_for_key(each.key, 3) for each in keyed), 2]
    for client in clients.values():
        read = {(it.partition, it.offset): it for n in range(3) for it in client.read_all(topic, partition=n)}
        *found, tombstone = (read[each.partition, each.offset] for each in published)
        assert keyed == [
            pb.NewRecord(key=it.key, value=it.value, headers=it.headers, timestamp_ms=it.timestamp_ms) for it in found
        ]
        assert (tombstone.HasField("key"), tombstone.HasField("value")) == (True, False)
    end = published[-1].offset + 1
    assert clients[2].read(topic, partition=2, offset=-1) == pb.ReadResponse(next_offset=end, end_offset=end)
    requests = pb.ReadRequest(topic=topic, partition=2, offset=end, max_wait_ms=50_000)
    waiting = [client.stub.Read.future(requests) for client in clients.values()]
    clients[3].publish(topic, pb.NewRecord(value=b"late", partition=2))
    assert [each.result().records[0].value for each in waiting] == [b"late"] * 3


def test_a_request_may_be_compressed(admin: Admin, clients: dict[int, PlainClient]) -> None:
    request = pb.PublishRequest(topic=new_topic(admin, 1), records=[pb.NewRecord(value=b"a" * 10_000)])
    clients[1].stub.Publish(request, compression=grpc.Compression.Gzip, timeout=WAIT_S)
    assert [each.value for each in clients[2].read_all(request.topic, partition=0)] == [b"a" * 10_000]


def test_read_passes_over_aborted_records_unless_it_asks_for_all(
    plain_cluster: LocalCluster, admin: Admin, clients: dict[int, PlainClient]
) -> None:
    topic = new_topic(admin, 1)
    servers = plain_cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers, transactional_id=topic, compression_type="zstd") as producer:
        producer.init_transactions()
        for value, end in ((b"no" * 5_000, producer.abort_transaction), (b"yes", producer.commit_transaction)):
            producer.begin_transaction()
            producer.send(topic, value).get()
            end()
    (record,) = clients[1].read(topic, max_records=1, max_wait_ms=50_000).records
    assert (record.offset, record.value) == (2, b"yes")
    assert [each.value for each in clients[2].read_all(topic, read_uncommitted=True)] == [b"no" * 5_000, b"yes"]


def test_large_requests_fit_the_topic_and_the_stubs(admin: Admin, clients: dict[int, PlainClient]) -> None:
    topic = new_topic(admin, 1, **{"max.message.bytes": "400000"})
    records = [pb.NewRecord(value=bytes([number]) * 150_000) for number in range(30)]
    assert [each.offset for each in clients[1].publish(topic, *records)] == list(range(30))
    read = clients[2].read_all(topic, max_records=10_000)
    assert [each.value for each in read] == [each.value for each in records]


def test_a_worker_gets_more_in_large_jobs_than_its_connection_may_leave_unread(
    admin: Admin, clients: dict[int, PlainClient]
) -> None:
    topic = new_topic(admin, 1, **{"max.message.bytes": "4000000", "compression.type": "zstd"})
    worker = clients[1].join(topic, topic)
    clients[2].publish(topic, *[pb.NewRecord(value=bytes(3_000_000))] * 7)
    assert [(job.record.offset, job.delivery_count) for job in worker.take(7)] == [(n, 1) for n in range(7)]
    assert next(worker.call) == pb.TakeJobsResponse()  # it takes the place of the last job in the broker's memory
    worker.leave()


def test_a_failed_publish_says_what_was_written(admin: Admin, clients: dict[int, PlainClient]) -> None:
    topic = new_topic(admin, 2, **{"max.message.bytes": "1000"})
    records = [pb.NewRecord(value=b"x" * size, partition=at) for size, at in ((1, 0), (1, 1), (2_000, 1), (1, 1))]
    results = clients[1].publish(topic, *records, allow_partial=True)
    assert [(each.offset, each.error_code) for each in results] == [
        (0, NONE),
        (0, NONE),
        (-1, ErrorCode.MESSAGE_TOO_LARGE),
        (-1, ErrorCode.OPERATION_NOT_ATTEMPTED),
    ]
    with pytest.raises(grpc.RpcError, match="2 of 4 records were written") as partly:
        clients[1].publish(topic, *records)
    assert (partly.value.code(), error_of(partly.value)) == (grpc.StatusCode.ABORTED, ErrorCode.MESSAGE_TOO_LARGE)
    with pytest.raises(grpc.RpcError, match="no record was written"):
        clients[1].publish(topic, records[2])


def test_mistakes_are_explained(plain_cluster: LocalCluster, admin: Admin, clients: dict[int, PlainClient]) -> None:
    topic, client = new_topic(admin, 1), clients[1]
    with Consumer(bootstrap_servers=plain_cluster.bootstrap_servers, group_id=topic) as consumer:
        consumer.assign([TopicPartition(topic, 0)])
        consumer.commit({TopicPartition(topic, 0): 0})
    mistakes = {
        "must have 1 to 10000": lambda: client.publish(topic),
        "has the partitions 0 to 0": lambda: client.publish(topic, pb.NewRecord(partition=1)),
        "internal topic": lambda: client.publish("__consumer_offsets", pb.NewRecord()),
        "INVALID_TOPIC_EXCEPTION": lambda: client.read("a b"),
        "0 to 0, not -1": lambda: client.read(topic, partition=-1),
        "it begins at 0 and ends at 0": lambda: client.read(topic, offset=5),
        "needs a subscription": lambda: client.join(topic),
        "choose another name for the group": lambda: client.join(topic, topic),
    }
    for words, mistake in mistakes.items():
        with pytest.raises(grpc.RpcError, match=words):
            mistake()


def test_a_worker_gets_what_it_asks_for_and_holds_no_more(
    plain_cluster: LocalCluster, admin: Admin, clients: dict[int, PlainClient]
) -> None:
    topic = new_topic(admin)
    first, second = clients[1].join(topic, topic), clients[2].join(topic, topic)
    first.send(take=1)  # which waits at all three leaders
    clients[3].publish(topic, *jobs(30))
    taken = [first.next_job()]
    others = second.take(29)
    assert sorted(int(job.record.value) for job in taken + others) == list(range(30))
    assert {job.delivery_count for job in taken + others} == {1}
    assert second.acknowledge(pb.ACCEPT, *others) == [NONE] * 29

    first.send(take=1)  # acknowledgements flow while it waits
    assert first.acknowledge(pb.RENEW, *taken) == first.acknowledge(pb.RELEASE, *taken) == [NONE]
    again = first.next_job()
    assert (again.record, again.delivery_count) == (taken[0].record, 2)
    assert first.acknowledge(pb.ACCEPT, *taken) == [NOT_HELD]

    first.call.cancel()
    (last,) = second.take()
    assert (last.record, last.delivery_count) == (again.record, 3)
    second.send(acknowledgements=[pb.Acknowledgement(job_id=last.id, outcome=pb.ACCEPT)])
    second.leave()
    assert [each.error_code for each in second.results] == [NONE]
    assert not first.jobs and not second.jobs
    wait_for(lambda: admin.describe_share_groups([topic])[topic].state == "Empty", timeout_s=PROMPT_S)
    assert [each.lag for each in admin.list_share_group_offsets(topic).values()] == [0, 0, 0]
    with urlopen(plain_cluster.metrics_urls[0], timeout=WAIT_S) as metrics:
        assert b'request="TakeJobs"' in metrics.read()


def test_a_missing_topic_is_waited_for(admin: Admin, clients: dict[int, PlainClient]) -> None:
    name = f"plain-{uuid4().hex[:8]}"
    worker = clients[1].join(name, name)
    worker.send(take=1)
    admin.create_topics([NewTopic(name, 1)])
    clients[2].publish(name, pb.NewRecord(value=b"first"))
    assert worker.next_job().record.value == b"first"
    worker.leave()


def test_a_record_that_cannot_be_decoded_is_reported_and_given_up(
    plain_cluster: LocalCluster, admin: Admin, clients: dict[int, PlainClient]
) -> None:
    topic = new_topic(admin, 1)
    quick_attempts = {"share.delivery.count.limit": "5", "share.retry.backoff.ms": "0"}
    admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, topic, quick_attempts)])
    worker = clients[1].join(topic, topic)
    with Producer(bootstrap_servers=plain_cluster.bootstrap_servers) as producer:
        for value, count in ((b"before", 0), (b"bad", 10_001), (b"after", 0)):
            producer.send(topic, value, headers=[("h", b"")] * count)
    assert [each.value for each in clients[2].read(topic).records] == [b"before"]
    with pytest.raises(grpc.RpcError, match="to skip them, read from offset 2"):
        clients[2].read(topic, offset=1)
    good = worker.take(2)
    assert [job.record.value for job in good] == [b"before", b"after"]
    worker.acknowledge(pb.ACCEPT, *good)
    worker.send(take=1)
    wait_for(lambda: admin.list_share_group_offsets(topic)[TopicPartition(topic, 0)].lag == 0)
    worker.leave()
    assert len(worker.warnings) == 5  # the group's limit of attempts
    assert f"offsets 1 to 1 of {topic}-0 cannot be decoded" in worker.warnings[0]


def test_a_broker_dies(plain_cluster: LocalCluster, admin: Admin, clients: dict[int, PlainClient]) -> None:
    """It leads a partition, coordinates the group, and has the stream of a worker."""
    topic = new_topic(admin)
    clients[1].join(topic, topic).leave()
    coordinator = admin.describe_share_groups([topic])[topic].coordinator
    victim = plain_cluster.bootstrap_servers.split(",").index(coordinator) + 1
    doomed = clients[victim].join(topic, topic)
    client = clients[victim % 3 + 1]
    survivor = client.join(topic, topic)
    sent = jobs(6)
    client.publish(topic, *sent)
    doomed.take(6)
    has_died = Event()

    def publish() -> None:
        is_last = False
        while not is_last:
            is_last = has_died.is_set()
            sent.extend(more := jobs(len(sent) + 3)[-3:])
            client.publish(topic, *more)

    with ThreadPoolExecutor() as pool:
        publishing = pool.submit(publish)
        plain_cluster.kill(victim)
        has_died.set()
        publishing.result()
    try:
        for partition in range(3):
            read = client.read_all(topic, partition=partition)
            assert [each.value for each in read] == [each.value for each in sent[partition::3]]
        taken = []
        survivor.send(take=len(sent))
        for _ in sent:  # the jobs of a dead worker are delivered one at a time
            taken.append(survivor.next_job())
            assert survivor.acknowledge(pb.ACCEPT, taken[-1]) == [NONE]
        assert sorted(job.record.value for job in taken) == sorted(each.value for each in sent)
        survivor.leave()
    finally:
        plain_cluster.start_node(victim)


def test_permissions_and_quotas_hold_for_open_streams(secure_cluster: LocalCluster) -> None:
    cluster, user = secure_cluster, f"plain-{uuid4().hex[:8]}"
    cluster.add_user(user)
    with Admin(**cluster.client_settings("klamm", "admin")) as admin:
        topic = new_topic(admin, 1)
        admin.alter_client_quotas([ClientQuota({"user": user}, {"producer_byte_rate": 1_000})])
        cluster.allow(user, "read", "write", topic=topic)
        cluster.allow(user, "read", group=topic)
        with logged_in(cluster.client_settings("klamm", user)) as client:
            with pytest.raises(grpc.RpcError, match="a request may have 10004 entries"):
                client.publish(topic, *[pb.NewRecord(headers=[pb.Header()])] * 6_000)
            worker = client.join(topic, topic)
            client.publish(topic, pb.NewRecord(value=bytes(500_000)))
            with pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"):  # the quota holds it back for minutes
                client.stub.Publish(pb.PublishRequest(topic=topic, records=[pb.NewRecord()]), timeout=0.2)
            assert worker.acknowledge(pb.RELEASE, *worker.take()) == [NONE]

            admin.delete_acls([AccessControlFilter(principal=f"User:{user}")])

            def is_refused() -> bool:
                return client.stub.Read.future(pb.ReadRequest(topic=topic)).code() is grpc.StatusCode.PERMISSION_DENIED

            wait_for(is_refused, timeout_s=PROMPT_S)
            with pytest.raises(grpc.RpcError, match=f"User:{user} needs Read on the group {topic}"):
                worker.take()
        admin.alter_client_quotas([ClientQuota({"user": user}, {"producer_byte_rate": None})])


def test_calls_that_wait_get_nothing_after_their_user_is_removed(secure_cluster: LocalCluster) -> None:
    cluster, user = secure_cluster, f"plain-{uuid4().hex[:8]}"
    cluster.add_user(user)
    as_admin = cluster.client_settings("klamm", "admin")
    with Admin(**as_admin) as admin:
        topic = new_topic(admin, 1)
    cluster.allow(user, "read", topic=topic)
    cluster.allow(user, "read", group=topic)
    with logged_in(cluster.client_settings("klamm", user)) as client, logged_in(as_admin) as producer:
        reading = client.stub.Read.future(pb.ReadRequest(topic=topic, offset=-1, max_wait_ms=50_000))
        worker = client.join(topic, topic)
        worker.send(take=1_000)
        cluster.remove_user(user)
        wait_for(
            lambda: client.stub.Read.future(pb.ReadRequest(topic=topic)).code() is not grpc.StatusCode.OK,
            timeout_s=PROMPT_S,
        )
        producer.publish(topic, pb.NewRecord(value=b"secret"))
        with pytest.raises(grpc.RpcError, match="the login has ended"):
            worker.next_job()
        assert error_of(reading.exception()) is ErrorCode.SASL_AUTHENTICATION_FAILED
        assert [job.delivery_count for job in producer.join(topic, topic).take()] == [1]


@pytest.mark.parametrize("first", ["read", "job"])
def test_records_and_jobs_share_the_quota_for_fetching(secure_cluster: LocalCluster, first: str) -> None:
    cluster, user = secure_cluster, f"plain-{uuid4().hex[:8]}"
    as_admin = cluster.client_settings("klamm", "admin")
    cluster.add_user(user)
    with Admin(**as_admin) as admin:
        admin.alter_client_quotas([ClientQuota({"user": user}, {"consumer_byte_rate": 1_000})])
        topic = new_topic(admin, 1)
        cluster.allow(user, "read", topic=topic)
        cluster.allow(user, "read", group=topic)
        with logged_in(cluster.client_settings("klamm", user)) as client, logged_in(as_admin) as producer:
            worker = client.join(topic, topic)
            producer.publish(topic, *[pb.NewRecord(value=bytes(400_000))] * 2)
            got = client.read(topic).records if first == "read" else worker.take()
            assert len(got) == 1  # which uses up the quota for minutes
            worker.send(take=1)
            with pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"):
                client.stub.Read(pb.ReadRequest(topic=topic), timeout=0.2)
            worker.leave()
            assert not worker.jobs
        admin.alter_client_quotas([ClientQuota({"user": user}, {"consumer_byte_rate": None})])
