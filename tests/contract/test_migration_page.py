"""docs/operations/migration.md to the letter: from Apache Kafka and a registry into Klamm, all with TLS and logins."""

from __future__ import annotations

import os
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from benchmarks.apache_kafka import HOST, LOGINS, PROTOCOLS, ApacheKafka
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from harness.klamm_command import KLAMM
from harness.migration import KafkaSide
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S
from klamm.client import Admin, Consumer
from klamm.deploy.local import LocalCluster
from klamm.transport.tls.authority import CertificateAuthority

pytestmark = [pytest.mark.job("java"), pytest.mark.timeout(600)]

PERMISSIONS = (
    "--operation Read --operation DescribeConfigs --topic *",
    "--operation Describe --operation DescribeConfigs --group * --cluster",
    "--operation Describe --transactional-id *",
)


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
