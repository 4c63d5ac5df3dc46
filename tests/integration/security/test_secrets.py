"""No secret leaves the nodes, and the one that signs login tokens can be replaced."""

import gzip
import re
import shlex
import shutil
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import grpc
import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import WAIT_MS
from klamm.broker.bucket.round_objects import RestorePointName, decode, encode, image_of, remove_secret
from klamm.broker.security.login_token import LoginTokens
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.client import Admin, ConfigResource, Consumer, NewTopic, Producer
from klamm.cluster.dynamic_keys import is_dynamic
from klamm.cluster.image import MetadataImage
from klamm.console.visitors import Visitors
from klamm.controller.decisions.state import ControllerState
from klamm.controller.raft.durable_files import DiskFiles
from klamm.controller.recovery.folders import survey_controller
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine import security_files
from klamm.deploy.machine.restoring import prepare_restore
from klamm.deploy.machine.security_files import broker_config
from klamm.deploy.machine.standing_cluster import StandingCluster
from klamm.deploy.node.survey import controller_folder, load_roles
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.proto.broker_pb2 import DescribeClusterRequest
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.rounds_pb2 import Round

MARKER = "planted-marker"
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="{MARKER}";'
OF_LISTENER = "listener.name.kafka."
SETTINGS = {
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "remote.log.backup.interval.ms": 500,
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """A cluster with a marker in every sensitive setting, and a restore point that was made after that."""
    with closing(LocalCluster(1, 1, combined=True, secure=True, bucket=True, settings=SETTINGS)) as cluster:
        with patch.object(security_files, "broker_config", file_with_secrets):
            cluster.start()
        cluster.allow("app", "read", topic="orders")
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.alter_configs([ConfigResource("BROKER", "1", dynamic_secrets(cluster))])
            admin.alter_configs([ConfigResource("BROKER", "", {"metric.reporters": f"https://ann:{MARKER}@host"})])
            admin.set_password("bob", MARKER)
            admin.create_topics([NewTopic("orders", 1, 1)])
        cluster.wait_until(lambda: "orders" in image_of(newest_restore_point(cluster)).topics)
        yield cluster


def marked_settings(folder: Path) -> dict[str, str]:
    key_store = (folder / "security" / "brokers.pem").read_text().replace("\n", " ")
    key, begin, certificates = key_store.partition("-----BEGIN CERTIFICATE")
    names = [name for name, setting in BROKER_DEFINITION.keys.items() if setting.is_sensitive and is_dynamic(name)]
    settings = dict.fromkeys(names, MARKER)
    settings["sasl.jaas.config"] = JAAS
    settings["ssl.keystore.key"] = f"{MARKER} {key}"
    settings["ssl.keystore.certificate.chain"] = begin + certificates
    return settings


def file_with_secrets(folder: Path) -> dict[str, str]:
    settings = broker_config(folder) | marked_settings(folder)
    del settings["ssl.keystore.location"]  # a broker takes either this or ssl.keystore.key
    settings["sasl.oauthbearer.jwks.endpoint.url"] = f"https://127.0.0.1:1/keys?key={MARKER}"
    return settings


def dynamic_secrets(cluster: LocalCluster) -> dict[str, str]:
    return {OF_LISTENER + name: value for name, value in marked_settings(cluster.data_folder).items()}


def bucket_of(cluster: LocalCluster) -> Path:
    return Path(str(cluster.bucket_url).removeprefix("file://"))


def newest_restore_point(cluster: LocalCluster) -> Round:
    restore_points = [path for path in bucket_of(cluster).rglob("round-*") if path.name.endswith(("full", "next"))]
    return decode(Round, "round", max(restore_points).read_bytes()) if restore_points else Round()


def contents(paths: Iterable[Path]) -> bytes:
    parts = []
    for path in filter(Path.is_file, paths):
        with suppress(FileNotFoundError):  # the nodes are running
            data = path.read_bytes()
            parts.append(gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data)
    return b"".join(parts)


def image_in_nodes(cluster: LocalCluster) -> MetadataImage:
    """Returns the metadata on the controller's disk, with all secrets."""
    _, config = load_roles(cluster.layout.controllers[0].config_path)
    assert config is not None
    return ControllerState.restore(survey_controller(controller_folder(config, DiskFiles())).state).image


def assert_has_no_secret(data: bytes, cluster: LocalCluster) -> None:
    image = image_in_nodes(cluster)
    assert MARKER in repr(image.configs)
    assert data
    for secret in (MARKER.encode(), b"PRIVATE KEY", image.secret, repr(image.secret).encode()):
        assert secret not in data


def klamm(*arguments: object, at: LocalCluster | None = None, folder: Path) -> str:
    variables = {}
    if at is not None:
        login = at.client_settings("confluent-kafka", "admin")
        names = ("security.protocol", "sasl.username", "sasl.password", "ssl.ca.location")
        (folder / "login").write_text("".join(f"{name}={login[name]}\n" for name in names))
        variables = {"KLAMM_CLIENT_CONFIG": str(folder / "login"), "KLAMM_BOOTSTRAP_SERVERS": at.bootstrap_servers}
    done = run_klamm(*map(str, arguments), folder=folder, environment=variables)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def accepts_tokens_from(image: MetadataImage, cluster: LocalCluster) -> bool:
    token = LoginTokens(lambda: image).issue("admin", round(time.time() * 1000) + 600_000)
    authority = (cluster.data_folder / "security" / "ca.pem").read_bytes()
    with grpc.secure_channel(cluster.bootstrap_servers, grpc.ssl_channel_credentials(authority)) as channel:
        try:
            BrokerStub(channel).DescribeCluster(
                DescribeClusterRequest(), metadata=(("authorization", f"Bearer {token}"),)
            )
        except grpc.RpcError as error:
            if "log in first" not in str(error):
                raise
            return False
    return True


@pytest.mark.hole("49-secret-in-bucket")
def test_the_bucket_has_no_secret(cluster: LocalCluster) -> None:
    assert_has_no_secret(contents(bucket_of(cluster).rglob("*")), cluster)
    stored = image_of(newest_restore_point(cluster))
    assert not stored.secret
    assert stored.scram_credentials == image_in_nodes(cluster).scram_credentials


def test_the_logs_have_no_secret(cluster: LocalCluster) -> None:
    logs = contents(node.log_path for node in cluster.layout.nodes)
    assert b"ssl.key.password" in logs
    assert_has_no_secret(logs, cluster)


def test_a_backup_has_no_secret(cluster: LocalCluster, tmp_path: Path) -> None:
    said = klamm("backup", "backup", "--with-credentials", at=cluster, folder=tmp_path)
    assert "metric.reporters" in said
    assert_has_no_secret(contents((tmp_path / "backup").rglob("*")), cluster)


def test_a_standby_has_no_secret(cluster: LocalCluster, tmp_path: Path) -> None:
    source = cluster.client_settings("java", "admin")
    (tmp_path / "source").write_text("".join(f"{name}={value}\n" for name, value in source.items()))
    with LocalCluster(1, 1, combined=True, secure=True, settings=SETTINGS) as standby:
        said = klamm("migrate", "copy", "--once", "--from-config", "source", at=standby, folder=tmp_path)
        assert "orders" in image_in_nodes(standby).topics
        files = [path for node in standby.layout.nodes for path in node.data_folder.rglob("*")]
        assert_has_no_secret(said.encode() + contents(files), cluster)


async def test_the_console_shows_no_secret_and_replaces_the_signing_one(cluster: LocalCluster) -> None:
    settings = cluster.client_settings("klamm", "admin")
    login = {"user": settings.pop("sasl_plain_username"), "password": settings.pop("sasl_plain_password")}
    before = image_in_nodes(cluster)

    visitors = Visitors(settings, None, with_login=True)
    async with browser(visitors) as client:
        await client.post("/login", data=login)
        pages = "".join([(await client.get(page)).text for page in ("/brokers", "/brokers/1", "/access")])
        assert f"{OF_LISTENER}ssl.key.password" in pages
        assert_has_no_secret(pages.encode(), cluster)
        form_token = re.findall(r'name="token" value="([^"]+)"', pages)[-1]
        await client.post("/access/secret", data={"token": form_token})
        assert "bob" in (await client.get("/access")).text
    await visitors.close()
    assert not accepts_tokens_from(before, cluster)


def test_clients_carry_on_when_the_secret_is_replaced(cluster: LocalCluster, tmp_path: Path) -> None:
    login = cluster.client_settings("klamm", "admin")
    reading = {"auto_offset_reset": "earliest", "isolation_level": "read_committed", "consumer_timeout_ms": WAIT_MS}
    stolen = image_in_nodes(cluster)
    assert accepts_tokens_from(stolen, cluster)
    with (
        Producer(**login) as plain,
        Producer(transactional_id="shop", **login) as transactional,
        Consumer("orders", group_id="readers", **reading, **login) as consumer,
    ):
        plain.send("orders", b"1").get()
        assert next(consumer).value == b"1"
        transactional.init_transactions()
        transactional.begin_transaction()
        transactional.send("orders", b"2").get()

        klamm(*shlex.split(sample("replace-secret"))[1:], at=cluster, folder=tmp_path)

        assert not accepts_tokens_from(stolen, cluster)
        transactional.send("orders", b"3").get()
        transactional.commit_transaction()
        plain.send("orders", b"4").get()
        assert [next(consumer).value for _ in range(3)] == [b"2", b"3", b"4"]
        consumer.commit()


def bucket_with_metadata(cluster: LocalCluster, folder: Path) -> str:
    """Writes a restore point with the cluster's metadata, but without its topics. Returns the bucket's URL."""
    image = replace(image_in_nodes(cluster), topics={}, topic_names={}, remote_logs={})
    name = RestorePointName(str(image.cluster_id), image.end_offset, time_ms=1, is_full=True)
    path = folder / "bucket" / name.key
    path.parent.mkdir(parents=True)
    records = list(image.to_records())
    for record in records:
        remove_secret(record)
    path.write_bytes(encode(Round(number=name.number, time_ms=name.time_ms, records=records)))
    return f"file://{folder}/bucket"


def test_a_restore_is_secure_and_asks_for_the_secrets_instead_of_copying_them(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    said = klamm("restore", bucket_with_metadata(cluster, tmp_path), "--folder=copy", "--brokers=1", folder=tmp_path)
    for name in (*dynamic_secrets(cluster), "metric.reporters"):
        assert name in said
    layout = StandingCluster.load(tmp_path / "copy").layout
    assert layout.is_secure
    for new_login in ("admin", "app", "ca.pem"):
        assert f"copy/security/{new_login}" in said
    assert_has_no_secret(contents(tmp_path.rglob("restored-from-*")), cluster)
    assert_has_no_secret(said.encode() + contents(layout.controllers[0].data_folder.rglob("*")), cluster)


@pytest.mark.hole("50-open-restore")
def test_a_cluster_with_acls_is_restored_into_open_nodes_only_on_request(cluster: LocalCluster, tmp_path: Path) -> None:
    url = bucket_with_metadata(cluster, tmp_path)
    klamm("restore", url, "--folder=copy", "--brokers=1", "--no-secure", folder=tmp_path)
    layout = StandingCluster.load(tmp_path / "copy").layout
    assert not layout.is_secure
    for node in layout.nodes:
        shutil.rmtree(node.data_folder)
    for target in (["--folder=copy"], [f"--config={node.config_path}" for node in layout.nodes]):
        done = run_klamm("restore", url, *target, folder=tmp_path)
        assert done.returncode == 1
        assert "--no-secure" in done.stderr


def test_a_local_cluster_that_is_restored_without_security_starts(cluster: LocalCluster, tmp_path: Path) -> None:
    url = bucket_with_metadata(cluster, tmp_path)
    klamm("restore", url, "--folder=copy", "--brokers=1", "--no-secure", folder=tmp_path)
    try:
        klamm("up", "--folder=copy", folder=tmp_path)
    finally:
        klamm("down", "--folder=copy", folder=tmp_path)


def test_nodes_whose_files_lack_the_authorizer_are_restored_without_acls(cluster: LocalCluster, tmp_path: Path) -> None:
    url = bucket_with_metadata(cluster, tmp_path)
    with closing(LocalCluster(1, 1, bucket=url, spare=False)) as copy:
        prepare_restore(copy.layout, copy._processes)
        files = [tmp_path / f"{number}.properties" for number in range(2)]
        restore = ("restore", url, "--no-secure", *(f"--config={file}" for file in files))
        controller, broker = (copy.layout.config_text(node) for node in copy.layout.nodes)

        files[0].write_text(controller)
        files[1].write_text(f"{broker}authorizer.class.name={STANDARD_AUTHORIZER}\n")
        refused = run_klamm(*restore, folder=tmp_path)  # this broker would check the ACLs, so they must not be lost
        assert refused.returncode == 2
        assert "authorizer.class.name" in refused.stderr

        files[1].write_text(broker)
        assert "no ACLs" in klamm(*restore, folder=tmp_path)
        copy.start()
        assert image_in_nodes(copy).scram_credentials
        assert not image_in_nodes(copy).access_rules.entries
