"""Today's code reads the folders, the bucket and the backup that earlier builds have written.

scripts/write_release_archive.py writes the archives. What they contain is spelled out here and not imported, so that
it cannot change with the code. If a test fails, see docs/contributing/compatibility.md, and leave the archive alone.

The date does not matter. Records and offsets never expire here, and the certificates are new. The timeout of the open
transaction and the delay of a record cannot be turned off, so both ended a minute after the archive was written.
The waiting retry is due by now too, but it stays in the ladder until the test ends the pause of its topic's delays.
"""

import json
import os
import re
import ssl
import subprocess
import sys
import tarfile
from base64 import b64encode
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from harness.klamm_command import run_klamm
from harness.repository import RELEASES, ROOT
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, ConfigResource, Consumer, ConsumerRecord, Producer, ShareConsumer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.deploy.machine.security_files import create_secrets, user_folder, write_private
from klamm.operations.archive.archive import Archive
from klamm.proto.errors import TopicAuthorizationFailedError
from klamm.tables.iceberg.sink import sink
from pyiceberg.catalog.sql import SqlCatalog

ARCHIVES = sorted(RELEASES.glob("*.tar.xz"))
LEVELS = {
    "0.1.dev3232+g607f01879": 35,
    "0.1.dev3411+g334b51676": 36,
    "0.1.dev3721+g1900a7012": 37,
    "0.1.dev4006+ga2b09e686": 37,
}
"""The builds that have written the archives, oldest first, each with its metadata.version."""
CENTURY_MS = 100 * 365 * 86_400_000
SETTINGS = {
    "log.retention.ms": -1,
    "offsets.retention.minutes": CENTURY_MS // 60_000,
    "remote.log.backup.retention.ms": CENTURY_MS,
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 2,
    "log.cleaner.backoff.ms": 500,
}

ORDERS = [
    # partition, offset, timestamp, key, value, headers
    (0, 0, 1_700_000_000_000, b"ada", b"tea", [("shop", b"north")]),
    (0, 1, 1_700_000_001_000, b"bob", b"milk", []),
    (1, 0, 1_700_000_002_000, None, b"rice " * 100, []),
]
LAST_ORDER = (1, 1, 1_700_000_003_000, None, b"after the kill", [])
"""It was written after the backup, and node 3 does not have it."""
PARCELS = [(0, b"finished"), (2, b"waiting"), (3, b"due")]
"""The offsets and values of the jobs that were each released once, and are named after the state of their retry."""
GROUPS = {"billing": "classic", "audit": "consumer", "workers": "share", "count": "streams"}
UNREADABLE = re.compile(r".* (?:log_damaged|log_failed|log_set_aside|controller_file_repaired) .*")
"""A node that cannot read a file gets the data from the others, so only its log shows that a format was broken."""

type Login = dict[str, Any]

pytestmark = pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.removesuffix(".tar.xz"))


def test_a_cluster_starts_from_the_folders_of_a_release(archive: Path, tmp_path: Path) -> None:
    with new_cluster(archive, tmp_path, "node-", "quorum-", "bucket", "warehouse", "site") as cluster:
        login = admin_login(cluster)
        if is_at_least(archive, "0.1.dev4006"):
            check_client_of_transaction(login)
        check_content(archive, cluster, [*ORDERS, LAST_ORDER])
        assert b"open" in [record.value for record in read(login, "payments", "read_uncommitted")]
        with Admin(**login) as admin:
            kinds = {group.group_id: group.type for group in admin.list_consumer_groups(complete=True)}
            assert admin.describe_cluster().metadata_version == level_of(archive)  # a start finalizes nothing
        assert kinds.items() >= GROUPS.items()
        if is_at_least(archive, "0.1.dev3721"):
            check_table(tmp_path, login)
            check_django_results(archive, cluster)
        if is_at_least(archive, "0.1.dev4006"):
            check_that_no_retry_is_an_event(login)
            check_holes(tmp_path)
            check_table_of_a_schema(cluster, login)
            check_table_of_a_database(tmp_path, login)
            check_django_notes(cluster)
        klamm(cluster, "features", "upgrade")
        with Admin(**login) as admin:
            wait_for(lambda: admin.describe_cluster().metadata_version >= max(LEVELS.values()))
        check_records(cluster, login, [*ORDERS, LAST_ORDER])
        for node in cluster.layout.brokers:
            assert not UNREADABLE.findall(node.log_path.read_text(encoding="utf-8"))


def test_the_bucket_of_a_release_is_restored(archive: Path, tmp_path: Path) -> None:
    cluster = new_cluster(archive, tmp_path, "bucket")
    cluster.restore_from_bucket(timeout_s=WAIT_S)
    with cluster:
        check_content(archive, cluster, [*ORDERS, LAST_ORDER])
        if is_at_least(archive, "0.1.dev4006"):
            check_that_no_retry_is_an_event(admin_login(cluster))


def test_the_backup_of_a_release_is_restored(archive: Path, tmp_path: Path) -> None:
    with new_cluster(archive, tmp_path, "backup") as cluster:
        if is_at_least(archive, "0.1.dev4006"):
            assert json.loads((tmp_path / "backup" / "cluster.json").read_bytes())["version"] >= 13
        klamm(cluster, "restore", str(tmp_path / "backup"))
        check_content(archive, cluster, ORDERS)
        if is_at_least(archive, "0.1.dev4006"):
            check_that_no_retry_is_an_event(admin_login(cluster))


def test_the_week_that_a_backup_has_inherited_is_not_restored(archive: Path, tmp_path: Path) -> None:
    """The archives were written without a retention, so this gives the topics the default of the older releases."""
    with new_cluster(archive, tmp_path, "backup") as cluster:
        backup = Archive(tmp_path / "backup")
        manifest = backup.read()
        assert manifest is not None
        for topic in manifest.topics:
            topic.settings.pop("retention.ms", None)
            topic.lifetime["retention.ms"] = "604800000"
        backup.write(manifest)
        klamm(cluster, "restore", str(tmp_path / "backup"))
        with Admin(**admin_login(cluster)) as admin:
            assert setting(admin, "topic", "orders", "retention.ms") == "-1"
        check_records(cluster, admin_login(cluster), ORDERS)


def test_the_bucket_of_a_release_outlasts_a_shorter_retention_in_the_new_files(archive: Path, tmp_path: Path) -> None:
    cluster = new_cluster(archive, tmp_path, "bucket", settings={**SETTINGS, "log.retention.ms": 604_800_000})
    cluster.restore_from_bucket(timeout_s=WAIT_S)
    with cluster, Admin(**admin_login(cluster)) as admin:
        assert setting(admin, "topic", "prices", "retention.ms") == "-1"  # it has none of its own


def test_the_script_does_not_overwrite_the_archive_of_a_release(archive: Path) -> None:
    content = archive.read_bytes()
    command = [sys.executable, ROOT / "scripts/write_release_archive.py", archive.name.removesuffix(".tar.xz")]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests")}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "is never rewritten" in done.stderr
    assert archive.read_bytes() == content


def level_of(archive: Path) -> int:
    return LEVELS[archive.name.removesuffix(".tar.xz")]


def is_at_least(archive: Path, version: str) -> bool:
    """Returns True if this version or a later one has written the archive."""
    versions = [name.partition("+")[0] for name in LEVELS]
    return list(LEVELS).index(archive.name.removesuffix(".tar.xz")) >= versions.index(version)


def new_cluster(archive: Path, folder: Path, *prefixes: str, settings: dict[str, int] = SETTINGS) -> LocalCluster:
    """Unpacks the files whose names have these prefixes, and returns a cluster with new ports and certificates."""
    create_secrets(folder, "127.0.0.1")
    write_private(user_folder(folder, "admin") / "password", "password-of-admin")
    with tarfile.open(archive) as files:
        files.extractall(folder, [member for member in files if member.name.startswith(prefixes)])
    for node_folder in folder.glob("node-*"):
        (node_folder / "node.properties").touch()  # or the cluster takes the folder for somebody else's
    return LocalCluster(3, 3, data_folder=folder, combined=True, secure=True, bucket=True, settings=settings)


def admin_login(cluster: LocalCluster) -> Login:
    return cluster.client_settings("klamm", "admin")


def klamm(cluster: LocalCluster, *arguments: str) -> str:
    environment = {"KLAMM_CLIENT_CONFIG": str(settings_path(cluster.data_folder, "klamm", "admin"))}
    done = run_klamm(*arguments, "--bootstrap-servers", cluster.bootstrap_servers, environment=environment)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def read(login: Login, topic: str, isolation_level: str = "read_committed") -> list[ConsumerRecord]:
    """Returns the records that the topic has now, by partition and offset."""
    with Consumer(**login, isolation_level=isolation_level, auto_offset_reset="earliest") as consumer:
        partitions = [TopicPartition(topic, number) for number in consumer.partitions_for_topic(topic)]
        consumer.assign(partitions)
        ends = consumer.end_offsets(partitions)
        records = []

        def read_on() -> bool:
            for batch in consumer.poll(100).values():
                records.extend(batch)
            return all(consumer.position(partition) >= end for partition, end in ends.items())

        wait_for(read_on)
    return sorted(records, key=lambda record: (record.partition, record.offset))


def check_content(archive: Path, cluster: LocalCluster, orders: list[Any]) -> None:
    login = admin_login(cluster)
    if is_at_least(archive, "0.1.dev4006"):
        check_retries(cluster, login)  # first, because the pause is a problem in the status
    cluster.wait_until(lambda: cluster.describe().healthy, timeout_s=WAIT_S)
    with Admin(**login) as admin:
        check_records(cluster, login, orders)
        check_transactions(cluster, admin, login)
        check_groups(admin)
        check_queue(cluster, admin, login)
        check_settings_and_users(admin, login)
    if is_at_least(archive, "0.1.dev3411"):  # its bucket has these records in a merged object
        assert [record.value for record in read(login, "readings")] == [b"cold", b"mild", b"warm", b"hot"]
    if is_at_least(archive, "0.1.dev3721"):
        check_dead_letter(login)
    if is_at_least(archive, "0.1.dev4006"):
        check_trimmed_topic(login)
        check_marks_of_dead_letters(cluster)
        check_metadata_of_offsets(login)
    check_schemas(cluster, login)
    klamm(cluster, "verify")  # the replicas agree, so the killed node has caught up


def check_records(cluster: LocalCluster, login: Login, orders: list[Any]) -> None:
    assert orders == [
        (record.partition, record.offset, record.timestamp, record.key, record.value, list(record.headers))
        for record in read(login, "orders")
    ]
    assert [(record.offset, record.value) for record in read(login, "history")] == [(0, b"tiered")]

    def check_prices() -> None:
        prices = [(record.offset, record.key, record.value) for record in read(login, "prices")]
        assert prices == [(2, b"tea", b"3"), (3, b"milk", None), (4, b"rice", b"4")]

    cluster.eventually(check_prices, timeout_s=WAIT_S)  # a copy may be older than the compaction


def check_transactions(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    """The open transaction is aborted without a producer's help, and its id can be used again."""
    cluster.wait_until(lambda: not admin.list_open_transactions(), timeout_s=WAIT_S)
    with Producer(**login, transactional_id="till") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("payments", b"new")
        producer.commit_transaction()

    def check_payments() -> None:
        assert [record.value for record in read(login, "payments")] == [b"committed", b"new"]

    cluster.eventually(check_payments, timeout_s=WAIT_S)


def check_client_of_transaction(login: Login) -> None:
    """Only the folders keep it, because a restore fences every producer with a new record."""
    with Admin(**login) as admin:
        till = admin.describe_transactions(["till"])["till"]
    assert (till.client_id, till.client_host) == ("till-1", "/127.0.0.1")


def check_trimmed_topic(login: Login) -> None:
    assert [(record.offset, record.value) for record in read(login, "photos")] == [(6, b"g" * 5_000), (7, b"h" * 5_000)]


def check_holes(folder: Path) -> None:
    """Each replica still has the file with its hole, and has not taken it for damage."""
    segments = list(folder.glob("node-*/data/photos-0/00000000000000000000.log"))
    assert len(segments) == 3
    for segment in segments:
        done = run_klamm("dump-log", str(segment))
        assert done.returncode == 0, done.stdout + done.stderr
        assert "are a hole in place of deleted records" in done.stderr


def check_metadata_of_offsets(login: Login) -> None:
    with Admin(**login) as admin:
        assert admin.list_consumer_group_offsets("billing")[TopicPartition("orders", 0)].metadata == "paid"


def check_groups(admin: Admin) -> None:
    def offsets(group: str) -> dict[Any, int]:
        return {partition: saved.offset for partition, saved in admin.list_consumer_group_offsets(group).items()}

    assert offsets("billing") == {("orders", 0): 2, ("orders", 1): 1}
    assert offsets("audit") == {("history", 0): 1}
    assert offsets("shipping") == {("orders", 0): 1}  # the open transaction had sent 2


def check_queue(cluster: LocalCluster, admin: Admin, login: Login) -> None:
    assert setting(admin, "group", "workers", "share.delivery.count.limit") == "7"
    cluster.wait_until(lambda: read(login, "jobs")[-1].value == b"delayed", timeout_s=WAIT_S)
    jobs = {}
    with ShareConsumer("jobs", group_id="workers", **login) as worker:
        while len(jobs) < 3:
            job = worker.poll(WAIT_MS)
            assert job is not None
            with job:
                jobs[job.record.offset] = job.value
    assert jobs == {1: b"given back", 3: b"waiting", 4: b"delayed"}


def check_retries(cluster: LocalCluster, login: Login) -> None:
    """The topic has a finished retry at offset 1 and a due one at offset 4. A third one waits, and gets offset 5."""
    assert [(record.offset, record.value) for record in read(login, "parcels")] == PARCELS
    with Consumer(**login) as consumer:
        levels = [TopicPartition("parcels.ladder", number) for number in range(11)]
        places = [TopicPartition("parcels.delayed", 0), *levels]
        waiting_count = sum(consumer.end_offsets(places).values()) - sum(consumer.beginning_offsets(places).values())
    assert waiting_count == 1

    with Admin(**login) as admin, ShareConsumer("parcels", group_id="couriers", **login) as worker:

        def finish_a_job() -> tuple[int, bytes | None, bytes]:
            job = worker.poll(WAIT_MS)
            assert job is not None
            job.accept().get(WAIT_S)
            return job.record.offset, job.record.key, job.value

        def check_that_all_are_finished() -> None:
            (progress,) = admin.list_share_group_offsets("couriers").values()
            assert (progress.start_offset, progress.end_offset) == (6, 6)

        assert finish_a_job() == (4, b"eve", b"due")
        admin.alter_configs([ConfigResource("topic", "parcels", {"klamm.delays.paused": "false"})])
        assert finish_a_job() == (5, b"bob", b"waiting")
        cluster.eventually(check_that_all_are_finished, timeout_s=WAIT_S)


def check_that_no_retry_is_an_event(login: Login) -> None:
    """Call this after `check_retries`, which lets the waiting retry arrive."""
    assert [(record.offset, record.value) for record in read(login, "parcels")] == PARCELS


def check_marks_of_dead_letters(cluster: LocalCluster) -> None:
    """The fifth dead letter was discarded, so it is not listed."""
    letters = json.loads(klamm(cluster, "queues", "dead-letters", "scanners", "--all", "--json"))
    marks = [(letter["record"]["value"], letter["is_sent_back"], letter["is_skipped"]) for letter in letters]
    assert marks == [
        ("skipped", False, True),
        ("sent back", True, False),
        ("open", False, False),
        ("sent back singly", True, False),
    ]


def check_dead_letter(login: Login) -> None:
    (letter,) = read(login, "dlq.printers")
    assert (letter.key, letter.value) == (b"parcel", b"smudged")
    headers = dict(letter.headers)
    names = ("topic", "partition", "offset", "group", "message")
    assert [headers[f"__dlq.errors.{name}"] for name in names] == [b"labels", b"0", b"0", b"printers", b"no ink"]


@contextmanager
def open_catalog(folder: Path) -> Iterator[SqlCatalog]:
    with chdir(folder), SqlCatalog("shop", uri="sqlite:///warehouse/catalog.db", warehouse="warehouse") as catalog:
        yield catalog


def check_table(folder: Path, login: Login) -> None:
    """The sink goes on where the table ends, which is before the last order."""
    with open_catalog(folder) as catalog:
        sink("orders", catalog, raw=True, until_end=True, **login)
        rows = catalog.load_table("default.orders").scan().to_arrow().to_pylist()
    assert sorted((row["_topic_partition"], row["_offset"], row["_value"]) for row in rows) == [
        (partition, offset, value) for partition, offset, _, _, value, _ in [*ORDERS, LAST_ORDER]
    ]


def check_table_of_a_schema(cluster: LocalCluster, login: Login) -> None:
    """The table has had its upkeep, and has followed a version that renames `price` and adds `count` with a default."""
    registry_url = cluster.registry_url.replace("://", "://admin:password-of-admin@")
    with open_catalog(cluster.data_folder) as catalog:
        before = catalog.load_table("default.stock").properties
        sink("stock", catalog, until_end=True, registry_url=registry_url, **login)
        table = catalog.load_table("default.stock")
        rows = table.scan().to_arrow().to_pylist()
    filled = [(cents, 1) for cents in range(20)]
    assert sorted((row["cents"], row["count"]) for row in rows) == [*filled, (20, 2), (21, 3)]
    assert before.keys() >= {"klamm.upkeep.time-ms", "klamm.upkeep.purge-time-ms"}
    for name in ("klamm.names-of", "klamm.values-of", "klamm.rewritten.sequence-number"):
        assert table.properties[name] == before[name]  # so today's sink has not followed that version again


def check_table_of_a_database(folder: Path, login: Login) -> None:
    """Only the stored types show that `is_new` is not `name` renamed, at which the sink would stop."""
    with open_catalog(folder) as catalog:
        assert "klamm.database-layout-details" in catalog.load_table("default.customers").properties
        sink("customers", catalog, upsert=True, until_end=True, **login)
        rows = catalog.load_table("default.customers").scan().to_arrow().to_pylist()
    assert sorted((row["id"], row["name"], row["is_new"]) for row in rows) == [(1, "ada", None), (2, None, True)]


def manage(cluster: LocalCluster, *arguments: str) -> str:
    """Runs a command of the archive's Django site, and returns its output."""
    environment = {
        **os.environ,
        "DJANGO_SETTINGS_MODULE": "settings",
        "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers,
        "KLAMM_CLIENT_CONFIG": str(settings_path(cluster.data_folder, "klamm", "admin")),
    }
    command = [sys.executable, "-m", "django", *arguments, "--verbosity", "0"]
    return subprocess.check_output(command, cwd=cluster.data_folder / "site", env=environment, text=True).strip()


def check_django_results(archive: Path, cluster: LocalCluster) -> None:
    """Today's worker runs the task that waits, and none of those that have succeeded."""
    manage(cluster, "migrate")
    manage(cluster, "klamm_worker", "--burst", "--threads", "1")
    resent = [(11, 1)] if is_at_least(archive, "0.1.dev4006") else []
    assert django_results(cluster) == str([(3, 1), (7, 1), *resent])


def check_django_notes(cluster: LocalCluster) -> None:
    """`prune` keeps only the task that was sent again, and an entry makes up a tick, which a new one would not."""
    manage(cluster, "shell", "-c", "StoredResult.prune(days=0)")
    assert django_results(cluster) == "[(11, 1)]"
    manage(cluster, "klamm_worker", "--burst", "--threads", "1", "--settings", "scheduled")
    assert "(15, 1)" in django_results(cluster)


def django_results(cluster: LocalCluster) -> str:
    """Returns a list with the return value and the attempts of each result, as text."""
    results = "map(add.get_result, StoredResult.objects.values_list('id', flat=True))"
    code = f"from sums.tasks import add; print(sorted((each.return_value, each.attempts) for each in {results}))"
    return manage(cluster, "shell", "-c", code)


def setting(admin: Admin, kind: str, name: str, key: str) -> str | None:
    (entries,) = admin.describe_configs([ConfigResource(kind, name, {key: None})]).values()
    return entries[0].value


def check_settings_and_users(admin: Admin, login: Login) -> None:
    assert setting(admin, "topic", "orders", "max.message.bytes") == "65536"
    assert admin.describe_client_quotas() == [({"user": "shop"}, {"producer_byte_rate": 1_000_000})]

    shop = {**login, "sasl_plain_username": "shop", "sasl_plain_password": "password-of-shop"}
    assert read(shop, "orders")
    with pytest.raises(TopicAuthorizationFailedError):
        read(shop, "payments")


def check_schemas(cluster: LocalCluster, login: Login) -> None:
    url = cluster.add_registry(timeout_s=WAIT_S)
    context = ssl.create_default_context(cafile=login["ssl_cafile"])
    headers = {"Authorization": "Basic " + b64encode(b"admin:password-of-admin").decode()}
    schemas = []
    for version in (1, 2):
        request = Request(f"{url}/subjects/orders-value/versions/{version}", headers=headers)
        with urlopen(request, context=context) as response:
            schemas.append(json.load(response))
    assert [(schema["id"], schema["schema"]) for schema in schemas] == [(1, '"int"'), (2, '"long"')]
