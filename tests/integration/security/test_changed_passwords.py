"""Passwords are rotated and revoked on a running cluster, with the commands of docs/security/passwords.md."""

import asyncio
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from harness.console_browser import browser
from harness.free_ports import free_range
from harness.kafka_client import KafkaClient
from harness.kafka_listener import soon
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, NewTopic
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, 1, combined=True, secure=True) as started:
        with Admin(**started.client_settings("klamm", "admin")) as admin:
            admin.create_topics([NewTopic("orders", 1, 1)])
        yield started


def run_as_admin(cluster: LocalCluster, commands: str, folder: Path) -> str:
    settings = cluster.client_settings("klamm", "admin")
    servers = settings.pop("bootstrap_servers")
    file = folder / "admin.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    (folder / "new-password").write_text("a-new-secret\n")
    return run_shell(commands, folder, {"KLAMM_BOOTSTRAP_SERVERS": servers, "KLAMM_CLIENT_CONFIG": str(file)})


def write(producer: Producer) -> None:
    errors: list[KafkaError | None] = []
    producer.produce("orders", b"order", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(WAIT_S) == 0
    assert errors == [None]


async def log_in(client: KafkaClient, user: str, password: str) -> None:
    await client.call("sasl_handshake", 1, mechanism="PLAIN")
    response = await client.call("sasl_authenticate", 1, auth_bytes=f"\0{user}\0{password}".encode())
    assert not response.error_code


@pytest.mark.hole("65-open-connection")
async def test_a_thief_is_disconnected(cluster: LocalCluster, tmp_path: Path) -> None:
    password = cluster.add_user("ops")
    cluster.allow("ops", "alter")
    tls = ssl.create_default_context(cafile=cluster.client_settings("klamm")["ssl_cafile"])
    host, _, port = cluster.kafka_bootstrap_servers.rpartition(":")

    async with KafkaClient.connect(host, int(port), tls=tls) as thief:
        await log_in(thief, "ops", password)
        assert "User:ops" in run_as_admin(cluster, sample("stolen-password") + sample("stolen-review"), tmp_path)
        assert await thief.is_closed()


@pytest.fixture
def two_workers(tmp_path: Path) -> Iterator[int]:
    """Yields the first of a node's ports: two for gRPC, and then two for Kafka clients, who must log in."""
    first = free_range(5)
    grpc, kafka, controller = (f"127.0.0.1:{first + step}" for step in (0, 2, 4))
    config = tmp_path / "node.properties"
    config.write_text(
        f"node.id=1\nnum.workers=2\ncontroller.quorum.voters=1@{controller}\nhttp.listener=none\n"
        f"listeners=GRPC://{grpc},KAFKA://{kafka},CONTROLLER://{controller}\nlog.dirs={tmp_path}/data\n"
        "listener.security.protocol.map=KAFKA:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\n"
        "sasl.plain.without.tls.enable=true\n"
    )
    command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as node:
        try:
            assert node.stdout is not None and node.stdout.readline().startswith(b"READY ")
            yield first
        finally:
            node.terminate()


async def test_a_deleted_user_is_disconnected_from_every_worker(two_workers: int) -> None:
    with Admin(bootstrap_servers=f"127.0.0.1:{two_workers}") as admin:

        def metadata_offsets() -> list[int]:
            return [admin.describe_cluster(broker_id=worker).metadata_end_offset for worker in (1, 1001)]

        wait_for(lambda: [broker.fenced for broker in admin.describe_cluster().brokers] == [False, False])
        admin.set_password("ops", "stolen")
        with_user = max(metadata_offsets())
        wait_for(lambda: min(metadata_offsets()) >= with_user)
        async with AsyncExitStack() as stack:
            ports = (two_workers + 2, two_workers + 3)
            thieves = [await stack.enter_async_context(KafkaClient.connect("127.0.0.1", port)) for port in ports]
            for thief in thieves:
                await log_in(thief, "ops", "stolen")
            await asyncio.to_thread(admin.delete_password, "ops")
            for thief in thieves:
                assert await thief.is_closed()


def test_a_service_gets_a_new_password_without_a_failed_write(cluster: LocalCluster, tmp_path: Path) -> None:
    cluster.add_user("shop")
    cluster.allow("shop", "write", topic="orders")
    settings = cluster.client_settings("confluent-kafka", "shop")
    old = Producer(settings)
    write(old)
    run_as_admin(cluster, sample("rotate-new-user"), tmp_path)
    new = Producer(settings | {"sasl.username": "shop-2", "sasl.password": "a-new-secret"})
    write(old)
    write(new)
    assert "shop-2" in run_as_admin(cluster, "klamm clients", tmp_path)
    del old
    run_as_admin(cluster, sample("rotate-old-user"), tmp_path)
    write(new)


def test_a_tool_that_sets_its_own_password_again_only_reconnects(cluster: LocalCluster) -> None:
    password = cluster.add_user("tool")
    cluster.allow("tool", "alter")
    cluster.allow("tool", "write", topic="orders")
    settings = cluster.client_settings("confluent-kafka", "tool") | {"log_level": 0}
    producer = Producer(settings)
    for _ in range(2):
        write(producer)
        tool = AdminClient(settings)
        info = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
        change = UserScramCredentialUpsertion("tool", info, password.encode())
        tool.alter_user_scram_credentials([change])["tool"].result(WAIT_S)
    write(producer)


@pytest.mark.hole("65-console-visit")
async def test_a_visit_to_the_console_ends_with_its_password(cluster: LocalCluster) -> None:
    password = cluster.add_user("ann")
    settings = cluster.client_settings("klamm", "ann")
    del settings["sasl_plain_username"], settings["sasl_plain_password"]

    visitors = Visitors(settings, None, with_login=True)
    async with browser(visitors) as client:
        await client.post("/login", data={"user": "ann", "password": password})
        await asyncio.to_thread(cluster.add_user, "ann", password)
        assert (await client.get("/topics")).url.path.endswith("/topics")
        await asyncio.to_thread(cluster.add_user, "ann", "another")
        await soon(lambda: not visitors._visits)
        assert (await client.get("/learn")).url.path == "/login"
    await visitors.close()
