"""Writes the archive of a release: the data of a small cluster, which every later version must be able to read.

    PYTHONPATH=tests .venv/bin/python scripts/write_release_archive.py 1.2.3

The archive has the folders of three secure nodes, one of which was killed, the cluster's bucket and a backup,
Iceberg tables of the sink, and a Django site with its results.
It goes into tests/releases, with the baseline of the gRPC contracts and the checksums of both.

It is named after the version of its build. The build is the Klamm of the Python that runs this script, so the Python of
another clone writes the archive of that clone's commit.

tests/integration/recovery/test_releases.py states what an archive contains, so change both files together. The archives
of earlier releases stay as they are, and the test must go on expecting from each what it was written with.
"""

import argparse
import asyncio
import gzip
import hashlib
import io
import json
import logging
import os
import re
import ssl
import subprocess
import sys
import tarfile
import tempfile
from base64 import b64encode
from contextlib import chdir, closing
from datetime import timedelta
from pathlib import Path
from typing import Any, Final
from urllib.request import Request, urlopen

import confluent_kafka
import fastavro
import klamm
from contract import grpc_contracts
from harness.change_events import envelope_schema, field, struct, with_schema
from harness.kafka_client import KafkaClient
from harness.kafka_handlers import request_of
from harness.repository import RELEASES, ROOT
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import (
    Admin,
    ClientQuota,
    ConfigResource,
    Consumer,
    NewTopic,
    OffsetAndMetadata,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.deploy.machine.security_files import create_secrets, user_folder, write_private
from klamm.operations.dead_letters import DeadLetters
from klamm.schemas.wire_format import frame
from klamm.tables.iceberg.sink import sink
from pyiceberg.catalog.sql import SqlCatalog

BUILD: Final = Path(klamm.__file__).parent
CHECKSUMS: Final = RELEASES / "SHA256SUMS"
KEPT: Final = ("quorum-id", "quorum-formed", "node-*/data", "node-*/metadata", "bucket", "backup", "warehouse", "site")
"""The other files of a cluster have its keys, paths and ports, and the test writes them again."""

DUE_S: Final = 60
"""When the delayed records are due and the open transaction times out. The cluster must have stopped by then."""
COMMITS_BEFORE_UPKEEP: Final = 20
CENTURY_MS: Final = 100 * 365 * 86_400_000
FIRST_ON_DISK: Final = -4
"""The timestamp with which ListOffsets asks for the first offset that is not only in the bucket."""
GZIP_MAGIC: Final = b"\x1f\x8b\x08"
SETTINGS: Final = {
    "producer.id.expiration.check.interval.ms": 500,  # so that the snapshots of the producers have idle times
    "log.retention.ms": -1,
    "offsets.retention.minutes": CENTURY_MS // 60_000,
    "remote.log.backup.retention.ms": CENTURY_MS,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "transaction.disconnect.grace.ms": 1000 * DUE_S,
    "log.cleaner.backoff.ms": 500,
    "log.retention.check.interval.ms": 500,
    "metadata.snapshot.entries.max": 20,  # so that the controllers have both a snapshot and a journal
}
FOREVER: Final = {"retention.ms": "-1"}
TIERED: Final = {**FOREVER, "remote.storage.enable": "true", "local.retention.ms": "1000"}
COMPACTED: Final = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "delete.retention.ms": str(CENTURY_MS)}
SITE: Final = {
    "settings.py": """\
SECRET_KEY = "archive"
INSTALLED_APPS = ["klamm.tasks.django", "klamm.tasks.django.results", "sums"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}
TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend"}}
""",
    "scheduled.py": """\
from settings import *

TASKS["default"]["OPTIONS"] = {"schedule": {"often": {"task": "sums.tasks.add", "cron": "* * * * *", "args": [7, 8]}}}
""",
    "sums/tasks.py": """\
from django.tasks import task

@task
def add(left, right):
    return left + right
""",
}

type Login = dict[str, Any]


def leave_a_hole(folder: Path) -> None:
    """Trims a segment, and lets the disks count as full, because only then do its deleted batches become a hole."""
    with new_cluster(folder, SETTINGS) as cluster:
        login = cluster.client_settings("klamm", "admin")
        with Admin(**login) as admin, Producer(**login) as producer:
            admin.create_topics([NewTopic("photos", 1, 3, topic_configs=FOREVER)])
            for letter in b"abcdefgh":
                producer.send("photos", bytes([letter]) * 5_000).get(WAIT_S)
            admin.delete_records({TopicPartition("photos", 0): 6})

    with new_cluster(folder, {**SETTINGS, "log.min.free.bytes": 2**60}) as cluster:

        def have_all_a_hole() -> bool:
            logs = (node.log_path.read_text(encoding="utf-8") for node in cluster.layout.brokers)
            return all("log_front_freed partition=photos-0" in log for log in logs)

        cluster.wait_until(have_all_a_hole, timeout_s=WAIT_S, what="the holes")


def create_topics_and_users(cluster: LocalCluster, admin: Admin) -> None:
    admin.create_topics(
        [
            NewTopic("orders", 2, 3, topic_configs={**FOREVER, "max.message.bytes": "65536"}),
            NewTopic("prices", 1, 3, topic_configs=COMPACTED),
            NewTopic("payments", 1, 3, topic_configs=FOREVER),
            NewTopic("jobs", 1, 3, topic_configs=FOREVER),
            NewTopic("history", 1, 3, topic_configs=TIERED),
            NewTopic("readings", 1, 3, topic_configs=TIERED),
        ]
    )
    admin.ensure_queue("workers", topics=["jobs"], attempts=7)
    admin.alter_client_quotas([ClientQuota({"user": "shop"}, {"producer_byte_rate": 1_000_000})])
    cluster.add_user("shop", "password-of-shop")
    cluster.allow("shop", "read", topic="orders")


def write_records(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    with Producer(**login, compression_type="gzip") as producer:
        producer.send("orders", b"tea", b"ada", [("shop", b"north")], 0, 1_700_000_000_000).get(WAIT_S)
        producer.send("orders", b"milk", b"bob", None, 0, 1_700_000_001_000).get(WAIT_S)
        producer.send("orders", b"rice " * 100, None, None, 1, 1_700_000_002_000).get(WAIT_S)
        for key, price in ((b"tea", b"1"), (b"milk", b"2"), (b"tea", b"3"), (b"milk", None)):
            producer.send("prices", price, key).get(WAIT_S)
        for job in (b"done", b"given back", b"also done", b"waiting"):
            producer.send("jobs", job).get(WAIT_S)
        producer.send("history", b"tiered").get(WAIT_S)
        producer.send("prices", b"4", b"rice").get(WAIT_S)  # the newest segment is never compacted
        for count, reading in enumerate((b"cold", b"mild", b"warm", b"hot"), 1):  # later uploads merge the earlier ones
            producer.send("readings", reading).get(WAIT_S)
            wait_for_upload(cluster, admin, "readings", count)

    wait_for_upload(cluster, admin, "history", 1)
    cluster.wait_until(lambda: first_offset(login, "prices") == 2, timeout_s=WAIT_S, what="the compaction")


def wait_for_upload(cluster: LocalCluster, admin: Admin, topic: str, end_offset: int) -> None:
    def is_only_in_the_bucket() -> bool:
        (first_on_disk,) = admin.list_offsets({TopicPartition(topic, 0): FIRST_ON_DISK}).values()
        return first_on_disk.offset == end_offset

    cluster.wait_until(is_only_in_the_bucket, timeout_s=WAIT_S, what=f"the upload of {topic}")


def first_offset(login: Login, topic: str) -> int:
    with Consumer(**login, auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS) as consumer:
        consumer.assign([TopicPartition(topic, 0)])
        return next(consumer).offset


def consume(cluster: LocalCluster, login: Login) -> None:
    """Leaves a classic group, a consumer group (KIP-848), and a queue with a gap in its finished jobs."""
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "consumer_timeout_ms": WAIT_MS}
    with Consumer("orders", group_id="billing", **options, **login) as consumer:
        next(consumer)
        consumer.commit({TopicPartition("orders", 0): OffsetAndMetadata(2, "paid"), TopicPartition("orders", 1): 1})

    settings = {"group.id": "audit", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    with closing(confluent_kafka.Consumer(settings | cluster.client_settings("confluent-kafka", "admin"))) as auditor:
        auditor.subscribe(["history"])
        auditor.commit(auditor.poll(WAIT_S), asynchronous=False)

    with ShareConsumer("jobs", group_id="workers", concurrency=3, **login) as worker:
        done = next(worker)
        given_back = next(worker)
        also_done = next(worker)
        done.accept().get(WAIT_S)
        also_done.accept().get(WAIT_S)
        given_back.give_back().get(WAIT_S)


def leave_a_dead_letter(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    admin.ensure_queue("printers", topics=["labels"], partitions=1, delays=False)
    with Producer(**login) as producer:
        producer.send("labels", b"smudged", b"parcel").get(WAIT_S)
    with ShareConsumer("labels", group_id="printers", **login) as worker:
        next(worker).reject("no ink").get(WAIT_S)
    wait_for_end(cluster, admin, "dlq.printers", 1)


def wait_for_end(cluster: LocalCluster, admin: Admin, topic: str, end_offset: int) -> None:
    def is_written() -> bool:
        (end,) = admin.list_offsets({TopicPartition(topic, 0): -1}).values()
        return end.offset == end_offset

    cluster.wait_until(is_written, timeout_s=WAIT_S, what=f"{end_offset} records in {topic}")


def mark_dead_letters(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    """Leaves dead letters in each state that the group `klamm-sent-back.scanners` can store. Their jobs name it."""
    admin.ensure_queue("scanners", topics=["scans"], partitions=1, delays=False)
    jobs = (b"skipped", b"sent back", b"open", b"sent back singly", b"discarded")
    with Producer(**login) as producer, ShareConsumer("scans", group_id="scanners", **login) as worker:
        for count, job in enumerate(jobs, 1):
            producer.send("scans", job).get(WAIT_S)
            next(worker).reject("blurred").get(WAIT_S)
            wait_for_end(cluster, admin, "dlq.scanners", count)

    admin.delete_records({TopicPartition("scans", 0): 1})
    dead_letters = DeadLetters(admin, login, "scanners")
    dead_letters.send_back(execute=True, limit=2, skip_lost=True)
    dead_letters.send_back(execute=True, only=dead_letters.select([(0, 3)]))
    dead_letters.discard(dead_letters.select([(0, 4)]))


def leave_retries(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    """Leaves a retry that is finished, one that is due, and one in the ladder.

    No delay exceeds a year, so only a pause of the topic's delays keeps the last one there for good.
    """
    admin.ensure_queue("couriers", topics=["parcels"], partitions=1)
    with Producer(**login) as producer, ShareConsumer("parcels", group_id="couriers", **login) as worker:
        producer.send("parcels", b"finished", b"ada").get(WAIT_S)
        next(worker).release(delay=1).get(WAIT_S)
        next(worker).accept().get(WAIT_S)
        producer.send("parcels", b"waiting", b"bob").get(WAIT_S)
        next(worker).release(delay=DUE_S).get(WAIT_S)
        producer.send("parcels", b"due", b"eve").get(WAIT_S)
        next(worker).release(delay=3).get(WAIT_S)  # by then the worker has left
    wait_for_end(cluster, admin, "parcels", 5)
    admin.alter_configs([ConfigResource("topic", "parcels", {"klamm.delays.paused": "true"})])


def fill_tables(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    """Leaves three tables. Their paths are relative, so that they can be read in any folder."""
    admin.create_topics([NewTopic(name, 1, 3, topic_configs=FOREVER) for name in ("stock", "customers")])
    (cluster.data_folder / "warehouse").mkdir()
    with (
        chdir(cluster.data_folder),
        SqlCatalog("shop", uri="sqlite:///warehouse/catalog.db", warehouse="warehouse") as catalog,
        Producer(**login) as producer,
    ):
        catalog.create_namespace("default")
        sink("orders", catalog, raw=True, until_end=True, **login)  # it lacks the last order
        follow_a_schema(cluster, producer, catalog, login)
        follow_a_database(producer, catalog, login)


def follow_a_schema(cluster: LocalCluster, producer: Producer, catalog: SqlCatalog, login: Login) -> None:
    """Leaves a table that has had its upkeep, a renamed column and a new one with a default. It lacks one record."""
    registry_url = cluster.registry_url.replace("://", "://admin:password-of-admin@")

    def send(fields: list[dict[str, Any]], value: dict[str, int]) -> None:
        schema = {"type": "record", "name": "Stock", "fields": fields}
        encoded = io.BytesIO()
        fastavro.schemaless_writer(encoded, schema, value)
        schema_id = register(cluster, login, "stock-value", json.dumps(schema))
        producer.send("stock", frame(schema_id, encoded.getvalue())).get(WAIT_S)

    for price in range(COMMITS_BEFORE_UPKEEP):
        send([{"name": "price", "type": "long"}], {"price": price})
        sink("stock", catalog, until_end=True, registry_url=registry_url, **login)

    renamed = [{"name": "cents", "type": "long", "aliases": ["price"]}, {"name": "count", "type": "long", "default": 1}]
    send(renamed, {"cents": 20, "count": 2})
    sink("stock", catalog, until_end=True, registry_url=registry_url, **login)
    send(renamed, {"cents": 21, "count": 3})


def follow_a_database(producer: Producer, catalog: SqlCatalog, login: Login) -> None:
    """Leaves an upsert of Debezium's events. It lacks the last one, in which another column has replaced the last."""

    def send(column: dict[str, Any], row: dict[str, Any]) -> None:
        key = field("id", "int32")
        event = {"before": None, "after": row, "source": {"lsn": row["id"]}, "op": "c"}
        value = with_schema(envelope_schema(key, column), event)
        producer.send("customers", value, with_schema(struct(key), {"id": row["id"]})).get(WAIT_S)

    send(field("name", "string"), {"id": 1, "name": "ada"})
    sink("customers", catalog, upsert=True, until_end=True, **login)
    send(field("is_new", "boolean"), {"id": 2, "is_new": True})


def run_django_tasks(cluster: LocalCluster, admin: Admin) -> None:
    """Leaves a task that has succeeded, one that `prune` must keep, one that waits, and an entry of a schedule."""
    site = cluster.data_folder / "site"
    (site / "sums").mkdir(parents=True)
    for name, text in SITE.items():
        (site / name).write_text(text, encoding="utf-8")
    environment = {**environment_of_admin(cluster), "DJANGO_SETTINGS_MODULE": "settings"}

    def manage(*arguments: str) -> None:
        subprocess.run([sys.executable, "-B", "-m", "django", *arguments], cwd=site, env=environment, check=True)

    manage("migrate")
    manage("shell", "-c", "from sums.tasks import add; add.enqueue(1, 2)")
    manage("klamm_worker", "--burst", "--threads", "1")

    manage("shell", "-c", "from sums.tasks import add; add.enqueue(5, 6)")
    admin.delete_topics(["default", "default.delayed", "default.ladder"])
    manage("klamm_worker", "--burst", "--threads", "1")  # it sends the task again, and so must keep its result

    manage("klamm_worker", "--burst", "--threads", "1", "--settings", "scheduled")
    manage("shell", "-c", "from sums.tasks import add; add.enqueue(3, right=4)")


async def join_a_streams_group(cluster: LocalCluster, login: Login) -> None:
    """Leaves a streams group with a member. No client for Python speaks its protocol."""
    heartbeat = request_of(
        "streams_group_heartbeat",
        0,
        group_id="count",
        member_id="counter",
        rebalance_timeout=timedelta(minutes=5),
        topology={"subtopologies": [{"subtopology_id": "0", "source_topics": ["orders"]}]},
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
    )
    context = ssl.create_default_context(cafile=login["ssl_cafile"])
    for broker in cluster.layout.brokers:  # one of them is the coordinator
        async with KafkaClient.connect("127.0.0.1", broker.kafka_port, tls=context) as client:
            await client.call("sasl_handshake", 1, mechanism="PLAIN")
            await client.call("sasl_authenticate", 1, auth_bytes=b"\0admin\0password-of-admin")
            response = await client.call("streams_group_heartbeat", 0, heartbeat)
        if not response.error_code:
            return
    raise SystemExit("No broker has accepted the member of the streams group.")


def register(cluster: LocalCluster, login: Login, subject: str, schema: str) -> int:
    """Returns the id of the schema."""
    context = ssl.create_default_context(cafile=login["ssl_cafile"])
    headers = {
        "Content-Type": "application/json",
        "Authorization": "Basic " + b64encode(b"admin:password-of-admin").decode(),
    }
    url = f"{cluster.registry_url}/subjects/{subject}/versions"
    with urlopen(Request(url, json.dumps({"schema": schema}).encode(), headers), context=context) as response:
        return int(json.load(response)["id"])


def leave_a_transaction_open(producer: Producer) -> None:
    producer.init_transactions()
    producer.begin_transaction()
    producer.send("payments", b"committed")
    producer.send_offsets_to_transaction({TopicPartition("orders", 0): 1}, "shipping")
    producer.commit_transaction()

    producer.begin_transaction()
    producer.send("payments", b"aborted").get(WAIT_S)
    producer.abort_transaction()

    producer.begin_transaction()
    producer.send("payments", b"open").get(WAIT_S)
    producer.send_offsets_to_transaction({TopicPartition("orders", 0): 2}, "shipping")


def back_up(cluster: LocalCluster) -> None:
    command = [sys.executable, "-P", "-m", "klamm.cli", "backup", str(cluster.data_folder / "backup")]
    subprocess.run([*command, "--with-credentials"], env=environment_of_admin(cluster), check=True)


def environment_of_admin(cluster: LocalCluster) -> dict[str, str]:
    login_file = settings_path(cluster.data_folder, "klamm", "admin")
    return {**os.environ, "KLAMM_CLIENT_CONFIG": str(login_file), "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}


def new_cluster(folder: Path, settings: dict[str, int]) -> LocalCluster:
    return LocalCluster(3, 3, data_folder=folder, combined=True, secure=True, bucket=True, settings=settings)


def write_cluster(folder: Path) -> None:
    create_secrets(folder, "127.0.0.1")
    write_private(user_folder(folder, "admin") / "password", "password-of-admin")
    leave_a_hole(folder)
    with new_cluster(folder, SETTINGS) as cluster:
        login = cluster.client_settings("klamm", "admin")
        with Admin(**login) as admin, Producer(**login) as producer:
            create_topics_and_users(cluster, admin)
            write_records(cluster, admin, login)
            consume(cluster, login)
            leave_a_dead_letter(cluster, admin, login)
            mark_dead_letters(cluster, admin, login)
            cluster.add_registry()
            for schema in ('"int"', '"long"'):
                register(cluster, login, "orders-value", schema)
            fill_tables(cluster, admin, login)
            run_django_tasks(cluster, admin)
            leave_retries(cluster, admin, login)
            asyncio.run(join_a_streams_group(cluster, login))

            till = Producer(**login, transactional_id="till", client_id="till-1", transaction_timeout_ms=1000 * DUE_S)
            leave_a_transaction_open(till)
            producer.send("jobs", b"delayed", delay=DUE_S).get(WAIT_S)
            back_up(cluster)

            cluster.kill(3)
            producer.send("orders", b"after the kill", None, None, 1, 1_700_000_003_000).get(WAIT_S)
            if admin.describe_transactions(["till"])["till"].state != "Ongoing":
                raise SystemExit("The transaction has timed out. Try again when the machine is less busy.")
        cluster.stop()
        logging.getLogger("klamm").setLevel(logging.ERROR)  # the producer warns that it cannot abort its transaction
        till.close(0)


def pack(folder: Path) -> bytes:
    """Returns the archive. Its files have no owners or times, and contain no private key and no path."""
    tops = [top for pattern in KEPT for top in folder.glob(pattern)]
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:xz") as archive:
        for path in sorted(path for top in tops for path in (top, *top.rglob("*"))):
            member = tarfile.TarInfo(path.relative_to(folder).as_posix())
            if path.is_dir():
                member.type = tarfile.DIRTYPE
                member.mode = 0o700
                archive.addfile(member)
                continue
            check_that_nothing_is_private(path, folder)
            content = path.read_bytes()
            member.size = len(content)
            member.mode = 0o600
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def check_that_nothing_is_private(file: Path, folder: Path) -> None:
    content = file.read_bytes()
    if content.startswith(GZIP_MAGIC):  # the metadata in the bucket
        content = gzip.decompress(content)
    for text in (b"PRIVATE KEY", *map(os.fsencode, (folder.name, ROOT, BUILD, sys.prefix))):
        if text in content:
            raise SystemExit(f"{file.relative_to(folder)} contains {text!r}, which must not be published.")


def add_checksum(file: Path) -> None:
    """Keeps all earlier lines, so that a test notices a file that was deleted and written again."""
    with CHECKSUMS.open("a", encoding="ascii") as lines:
        print(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}", file=lines)


def main() -> None:
    parser = argparse.ArgumentParser(description="Write the archive and the gRPC baseline of a release.")
    parser.add_argument("name", help="1.2.3 for a release, or else the version that `klamm --version` prints")
    arguments = parser.parse_args()
    if not re.fullmatch(r"\d+\.\d+\.\d+|\d+\.\d+(\.\d+)?\.dev\d+\+g[0-9a-f]+", arguments.name):
        parser.error(f"the name must look like 1.2.3 or 1.2.dev3+g4c5d6e7f8, not {arguments.name}")
    archive = RELEASES / f"{arguments.name}.tar.xz"
    if archive.exists():
        raise SystemExit(f"{archive.name} exists, and the archive of a release is never rewritten.")

    with tempfile.TemporaryDirectory(prefix="klamm-") as folder:
        write_cluster(Path(folder))
        packed = pack(Path(folder))
    baseline = RELEASES / f"{arguments.name}.binpb"
    grpc_contracts.record(BUILD / "proto", baseline)
    archive.write_bytes(packed)
    for file in (archive, baseline):
        add_checksum(file)
        print(f"Wrote {file.relative_to(ROOT)} ({file.stat().st_size:,} bytes) and its line in {CHECKSUMS.name}.")


if __name__ == "__main__":
    main()
