"""docs/operations/migration.md to the letter: from Apache Kafka and a registry into Klamm, all with TLS and logins,
and back through MirrorMaker.
"""

import json
import os
import shlex
import subprocess
import time
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path

import pytest
from benchmarks.apache_kafka import HOST, LOGINS, PROTOCOLS, ApacheKafka
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from contract.kafka_tools import JAVA, KafkaTools, NoKafkaToolsError, mirror_jars
from harness.klamm_command import KLAMM
from harness.migration import KafkaSide
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster
from klamm.proto.queues import KEEPS_JOBS
from klamm.transport.tls.authority import CertificateAuthority

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(600)]

PERMISSIONS = (
    "--operation Read --operation DescribeConfigs --topic *",
    "--operation Describe --operation DescribeConfigs --group * --cluster",
    "--operation Describe --transactional-id *",
)
REPLICATED = (
    "",
    "checkpoints.topic.",
    "heartbeats.topic.",
    "offset-syncs.topic.",
    "offset.storage.",
    "status.storage.",
    "config.storage.",
)
"""The prefixes of MirrorMaker's settings that ask for more than one broker by default."""


def secure_kafka(folder: Path, authority: CertificateAuthority) -> ApacheKafka:
    (folder / "kafka.pem").write_bytes(authority.issue("kafka", hosts=[HOST], days=1))
    settings = {
        "listener.security.protocol.map": PROTOCOLS.replace("SASL_PLAINTEXT", "SASL_SSL"),
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.login.scram-sha-512.sasl.jaas.config": LOGINS[
            "listener.name.login.scram-sha-256.sasl.jaas.config"
        ],
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(folder / "kafka.pem"),
    }
    try:
        return ApacheKafka(1, starts_quickly=True, settings=settings)
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


def test_the_page(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("kafka", time.time())
    with ExitStack() as stack:
        kafka = stack.enter_context(closing(secure_kafka(tmp_path, authority)))
        old, new = (stack.enter_context(LocalCluster(1, 1, secure=True, registry=True, spare=False)) for _ in range(2))
        password = "a-long-secret"
        kafka.start()
        tools, source, at = KafkaTools(), KafkaSide(kafka.servers), ("--bootstrap-server", kafka.servers)
        tools.run(
            "kafka-configs",
            *at,
            "--alter",
            "--user",
            "migration",
            "--add-config",
            f"SCRAM-SHA-512=[password={password}]",
        )
        tools.run("kafka-configs", *at, "--alter", "--user", "app", "--add-config", "producer_byte_rate=5000000")
        for permissions in PERMISSIONS:
            tools.run("kafka-acls", *at, "--add", "--allow-principal", "User:migration", *permissions.split())
        tools.run(
            "kafka-acls",
            *at,
            "--add",
            "--allow-principal",
            "User:app",
            "--consumer",
            "--topic",
            "orders",
            "--group",
            "billing",
        )
        for topic in ("orders", "payments"):
            source.create(topic)
            source.write(topic, [(None, b"%d" % number) for number in range(10)])
        source.commit("billing", "orders", 7)
        theirs, ours = (SchemaRegistryClient(each.client_settings("schema-registry", "admin")) for each in (old, new))
        for text in ('"int"', '"long"'):
            last_id = theirs.register_schema("orders-value", Schema(text))

        old_authority = Path(old.client_settings("klamm")["ssl_cafile"]).read_bytes()
        (tmp_path / "kafka-ca.pem").write_bytes(authority.certificate + old_authority)
        own = {"kafka1:9093,kafka2:9093": "{}:{}".format(*kafka.login_addresses[1]), "PASSWORD": password}
        own["migration:PASSWORD"] = old.client_settings("schema-registry", "admin")["basic.auth.user.info"]
        (tmp_path / "client.properties").write_text(
            sample("migration-properties", own | {"https://registry:8081": old.registry_url})
        )
        variables, login = {"KLAMM_PROFILE_FOLDER": str(tmp_path / "profiles")}, new.client_settings("klamm", "admin")
        profile = f"--bootstrap-servers {new.bootstrap_servers} --registry-url {new.registry_url}"
        profile += f" --ca-file {login['ssl_cafile']}"
        run_shell(
            f"klamm profile create new {profile} --user admin; klamm profile use new",
            tmp_path,
            variables,
            typed=login["sasl_plain_password"],
        )

        planned = run_shell(sample("migration-plan"), tmp_path, variables)
        assert all(word in planned for word in ("payments", "billing", "User:app may READ", "producer_byte_rate"))
        command = ["bash", "-c", sample("migration-copy", {"klamm": f"exec {KLAMM}"})]
        copier = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=os.environ | variables))
        stack.callback(copier.kill)
        run_shell("until klamm migrate status | grep -q 'caught up  *0'; do sleep 1; done", tmp_path, variables)
        run_shell(sample("migration-check") + sample("migration-promote"), tmp_path, variables)
        copier.terminate()
        assert copier.wait(WAIT_S) == 0

        with Consumer(
            "orders", group_id="billing", auto_offset_reset="none", **new.client_settings("klamm")
        ) as consumer:
            assert next(consumer).value == b"7"
        with Admin(**login) as admin:
            assert [each.entity for each in admin.describe_client_quotas()] == [{"user": "app"}]
        assert ours.get_schema(last_id).schema_str == '"long"'


@pytest.mark.parametrize("in_files", [{}, {"log.retention.hours": "2160"}], ids=["no retention", "90 days"])
def test_the_way_back_keeps_old_records(in_files: dict[str, str], tmp_path: Path) -> None:
    """The records are older than the week that Kafka keeps by default, and Kafka checks its retention all the time."""
    eager = {"log.retention.check.interval.ms": "100", "log.initial.task.delay.ms": "0"}
    values = [b"%d" % number for number in range(10)]
    month_ago_ms = int(1000 * time.time()) - 30 * 86_400_000
    with ExitStack() as stack:
        try:
            class_path = f"{mirror_jars()}/*"
            kafka = stack.enter_context(closing(ApacheKafka(1, starts_quickly=True, settings=eager)))
        except NoKafkaToolsError as error:
            pytest.skip(str(error))
        kafka.start()
        klamm = stack.enter_context(LocalCluster(1, 1, combined=True, spare=False, settings=in_files))
        ours, theirs = KafkaSide(klamm.kafka_bootstrap_servers), KafkaSide(kafka.servers)
        ours.create("orders", settings={KEEPS_JOBS: "true"})  # Kafka would refuse this setting
        ours.create("payments", settings={"cleanup.policy": "compact"})
        theirs.create("orders")
        theirs.write("orders", [(value, value) for value in values[:3]])  # from before the migration
        with Producer(bootstrap_servers=klamm.bootstrap_servers, transactional_id="shop") as producer:
            with producer.transaction():
                for topic, value in product(("orders", "payments"), values):
                    producer.send(topic, value, key=value, timestamp_ms=month_ago_ms)
            producer.begin_transaction()
            producer.send("orders", b"aborted", timestamp_ms=month_ago_ms).get()
            producer.abort_transaction()
        ours.commit("billing", "orders", 7)

        with Admin(bootstrap_servers=klamm.bootstrap_servers) as admin:
            admin.ensure_queue("billers", topics=["orders"])
        with ShareConsumer("orders", group_id="billers", bootstrap_servers=klamm.bootstrap_servers) as worker:
            for _ in range(len(values) + 1):  # the last job is retried, so the topic ends in its copy
                job = worker.poll(timeout_ms=WAIT_S * 1000)
                is_retried = job.value == values[-1] and job.delivery_count == 1
                (job.release("try again") if is_retried else job.accept()).get()
        variables = {"KLAMM_BOOTSTRAP_SERVERS": klamm.bootstrap_servers}
        (queue,) = json.loads(run_shell("klamm queues list --json", tmp_path, variables))
        assert (queue["lag"], queue["scheduled"]) == (0, 0)

        theirs.admin.delete_topics(["orders"])["orders"].result(WAIT_S)
        theirs.create("payments")  # as if a client had created it again
        if in_files:
            run_shell(sample("migration-back-retention"), tmp_path, variables)
        addresses = {"klamm1:9092": ours.servers, "kafka1:9092": theirs.servers}
        one_broker = "".join(f"{prefix}replication.factor=1\n" for prefix in REPLICATED)
        (tmp_path / "back.properties").write_text(sample("migration-back-properties", addresses) + one_broker)
        java = shlex.join([*JAVA, "-cp", class_path, "org.apache.kafka.connect.mirror.MirrorMaker"])
        command = ["bash", "-c", sample("migration-back", {"connect-mirror-maker.sh": f"exec {java}"})]
        log = stack.enter_context((tmp_path / "mirror-maker.log").open("w"))
        mirror_maker = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, stdout=log, stderr=log))
        stack.callback(mirror_maker.kill)

        def has_arrived(topic: str) -> bool:
            assert mirror_maker.poll() is None
            if topic not in theirs.admin.list_topics(timeout=WAIT_S).topics:
                return False
            (end,) = theirs.admin.list_offsets({TopicPartition(topic, 0): OffsetSpec.latest()}).values()
            return end.exception(WAIT_S) is None and end.result().offset >= len(values)  # a new topic has no leader yet

        def offset_of_billing() -> int:
            with closing(theirs.consumer("billing")) as consumer:
                return consumer.committed([TopicPartition("orders", 0)], WAIT_S)[0].offset

        wait_for(lambda: has_arrived("orders") and has_arrived("payments"), timeout_s=240)
        theirs.create("witness")
        witness = theirs.producer()
        witness.produce("witness", b"old", timestamp=month_ago_ms)
        assert witness.flush(WAIT_S) == 0
        wait_for(lambda: not theirs.read("witness"))

        for topic in ("orders", "payments"):
            assert [(record[1][1], record[3]) for record in theirs.read(topic)] == [(month_ago_ms, v) for v in values]
        wait_for(lambda: offset_of_billing() >= 0, timeout_s=240)
        assert offset_of_billing() <= 7

        _, *reset = shlex.split(sample("migration-back-queues", {"kafka1:9092": theirs.servers}))
        tools = KafkaTools()
        tools.run("kafka-share-groups", *reset)
        described = tools.run("kafka-share-groups", *reset[:4], "--describe", "--offsets")
        assert ["billers", "orders", "0", "10"] in [line.split()[:4] for line in described.splitlines()], described
