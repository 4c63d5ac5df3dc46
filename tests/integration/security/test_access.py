"""ACLs, users and quotas on a running cluster: set with `klamm`, seen by Kafka's clients, and effective."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AclBindingFilter, AclOperation, AclPermissionType, AdminClient, ResourcePatternType
from confluent_kafka.admin import ResourceType as KafkaResourceType
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import ConfigResource, Consumer, NewTopic, Producer, ShareConsumer
from klamm.client.admin import Admin
from klamm.deploy.local import LocalCluster
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import ClusterAuthorizationFailedError, TopicAuthorizationFailedError

SETTINGS = parse_properties(sample("acls-settings")) | {"allow.everyone.if.no.acl.found": "true"}
"""Nobody has logged in here. So everybody may do what no ACL is about: these tests never add one for the cluster."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(1, 1, combined=True, broker_config=SETTINGS, controller_config=SETTINGS) as started:
        yield started


def klamm(cluster: LocalCluster, *arguments: str, code: int = 0, answer: str = "") -> str:
    done = run_klamm(*arguments, "--bootstrap-servers", cluster.bootstrap_servers, answer=answer)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.job("main-paths")
def test_an_acl_from_the_command_line_is_seen_by_kafkas_clients_and_takes_effect(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", 1)])
    added = klamm(cluster, "acls", "add", "--allow-principal", "User:ann", "--producer", "--topic", "orders")
    assert "Write" in added and "User:ann" in added

    kafka = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap_servers})
    everything = AclBindingFilter(
        KafkaResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    found = kafka.describe_acls(everything).result(WAIT_S)
    assert {(acl.name, acl.principal, acl.operation) for acl in found} == {
        ("orders", "User:ann", operation)
        for operation in (AclOperation.WRITE, AclOperation.DESCRIBE, AclOperation.CREATE)
    }
    with (
        Producer(bootstrap_servers=cluster.bootstrap_servers, delivery_timeout_ms=10_000) as producer,
        pytest.raises(TopicAuthorizationFailedError),
    ):
        producer.send("orders", b"from a stranger").get(WAIT_S)

    refused = klamm(cluster, "acls", "remove", "--topic", "orders", code=1)
    assert "--force" in refused
    klamm(cluster, "acls", "remove", "--topic", "orders", "--force")
    assert json.loads(klamm(cluster, "acls", "list", "--json")) == []
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("orders", b"allowed again").get(WAIT_S)


def test_users_are_created_and_deleted_and_their_passwords_come_from_files_or_standard_input(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    secret = tmp_path / "password"
    secret.write_text("correct horse\n")
    klamm(cluster, "users", "set", "ann", "--password-file", str(secret))
    klamm(cluster, "users", "set", "ann", "--mechanism", "SCRAM-SHA-256", "--iterations", "8192", answer="battery\n")
    listed: Any = json.loads(klamm(cluster, "users", "list", "--json"))
    assert [(each["user"], each["mechanism"], each["iterations"]) for each in listed] == [
        ("ann", "SCRAM-SHA-256", 8192),
        ("ann", "SCRAM-SHA-512", 4096),
    ]
    # An old password that somebody else has found out must not go on working with another mechanism.
    assert "SCRAM-SHA-256 and SCRAM-SHA-512." in klamm(
        cluster, "users", "set", "ann", "--iterations", "5000", answer="new\n"
    )
    listed = json.loads(klamm(cluster, "users", "list", "--json"))
    assert [each["iterations"] for each in listed] == [5000, 5000]
    only = klamm(cluster, "users", "set", "ann", "--mechanism", "scram-sha-256", answer="newer\n")
    assert "password for SCRAM-SHA-512 has not changed" in only
    assert "did you mean 'ann'" in klamm(cluster, "users", "delete", "anne", code=1)
    assert "needs a line with a password" in klamm(cluster, "users", "set", "bob", code=2)
    assert "Deleted user ann" in klamm(cluster, "users", "delete", "ann")
    assert "There are no users" in klamm(cluster, "users", "list")


def test_an_allow_needs_an_operation_or_a_role(cluster: LocalCluster) -> None:
    refusal = klamm(cluster, "acls", "add", "--allow-principal", "User:ann", "--topic", "wages", code=2)
    assert "say what to allow" in refusal
    assert json.loads(klamm(cluster, "acls", "list", "--topic", "wages", "--json")) == []


@pytest.mark.parametrize("opens", [True, False])
def test_the_allows_of_a_user_leave_with_its_last_password(opens: bool) -> None:
    def acls() -> set[str]:
        listed = json.loads(klamm(cluster, "acls", "list", "--json"))
        return {f"{row['principal']} {row['permission']} {row['name']}" for row in listed}

    settings = SETTINGS | {"allow.everyone.if.no.acl.found": str(opens).lower(), "super.users": "User:ANONYMOUS"}
    with LocalCluster(1, 1, combined=True, broker_config=settings, controller_config=settings) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.set_password("ann", "one", "SCRAM-SHA-256")
            admin.set_password("ann", "two", "SCRAM-SHA-512")
        allow = "--allow-principal User:ann --operation Read --topic shared --topic own"
        for options in (allow, "--deny-principal User:ann --topic wages", "--deny-principal User:bob --topic shared"):
            klamm(cluster, "acls", "add", *options.split())
        before = acls()
        klamm(cluster, "users", "delete", "ann", "--mechanism", "scram-sha-256")
        assert acls() == before
        deleted = klamm(cluster, "users", "delete", "ann", "--mechanism", "scram-sha-512")
        assert before - acls() == {"User:ann allow shared"} | (set() if opens else {"User:ann allow own"})
        assert (deleted.count("Removed: "), deleted.count("Kept: ")) == ((1, 1) if opens else (2, 0))


def test_the_first_user_and_acls_of_the_documentation(cluster: LocalCluster) -> None:
    user = klamm(cluster, *shlex.split(sample("logins-user"))[1:], answer="a-long-secret\n")
    klamm(cluster, "users", "delete", "ann")
    assert "ann can log in with SCRAM-SHA-512" in user
    commands = sample("acls-add").replace("\\\n", " ").splitlines()
    *_, listed = (klamm(cluster, *shlex.split(line)[1:]) for line in commands)
    klamm(cluster, "acls", "remove", "--topic", "orders", "--group", "billing", "--yes")
    for row in ("User:shop allow Write *", "User:billing allow Read *", "User:billing deny Read 10.0.0.7"):
        assert row in " ".join(listed.split())


def test_quotas_are_set_listed_and_deleted(cluster: LocalCluster) -> None:
    def quotas(command: str, code: int = 0) -> str:
        return " ".join(klamm(cluster, "quotas", *shlex.split(command), code=code).split())

    assert "There are no quotas." in quotas("list")
    *_, deleted, listed = (quotas(line.removeprefix("klamm quotas ")) for line in sample("quotas").splitlines())
    assert f"Deleted on the cluster at {cluster.bootstrap_servers}" in deleted and "20 MB/s" in deleted
    assert listed.endswith("the default user request_percentage 50 user shop producer_byte_rate 10 MB/s")

    quotas("set --user shop --default client-id controller_mutation_rate=0.5")
    quotas("set --ip 10.0.0.7 connection_creation_rate=5")
    both = {"entity": {"client-id": None, "user": "shop"}, "limits": {"controller_mutation_rate": 0.5}}
    alone = {"entity": {"user": "shop"}, "limits": {"producer_byte_rate": 10_000_000}}
    assert json.loads(quotas("list --user shop --json")) == [alone, both]
    assert "There are no quotas for client id web." in quotas("list --client-id web")

    assert "there are connection_creation_rate" in quotas("set --ip 10.0.0.7 producer_byte_rate=1MB", code=1)
    assert "is no IP address" in quotas("set --ip example.org connection_creation_rate=5", code=1)
    assert "user shp has no quotas" in quotas("delete --user shp", code=1)
    assert "did you mean 'producer_byte_rate'" in quotas("delete --user shop producer_bytes", code=1)
    assert json.loads(quotas("delete --user shop --json")) == [alone]
    for entity in ("--user shop --default client-id", "--default user", "--ip 10.0.0.7"):
        quotas(f"delete {entity}")
    assert json.loads(quotas("list --json")) == []


def test_without_an_authorizer_the_commands_say_what_to_do() -> None:
    with LocalCluster(1, 1, combined=True) as cluster:
        assert "authorizer.class.name" in klamm(cluster, "acls", "list", code=1)


def test_the_permission_to_change_settings_gives_neither_a_login_nor_records() -> None:
    with LocalCluster(1, 1, combined=True, secure=True) as cluster:
        cluster.allow("app", "alter_configs")
        cluster.allow("app", "alter_configs", group="mailers")
        cluster.allow("app", "write", topic="dlq.app")
        as_admin = cluster.client_settings("klamm", user="admin")
        with Admin(**as_admin) as admin, Admin(**cluster.client_settings("klamm")) as app:
            with pytest.raises(ClusterAuthorizationFailedError, match="Alter on the cluster"):
                app.alter_configs(
                    [ConfigResource("broker", "1", {"listener.name.kafka.sasl.enabled.mechanisms": "PLAIN"})]
                )
            takes_dead_letters = {"errors.deadletterqueue.group.enable": "true"}
            admin.create_topics([NewTopic("mails", 1), NewTopic("dlq.app", 1, topic_configs=takes_dead_letters)])
            settings = {
                "share.auto.offset.reset": "earliest",
                "errors.deadletterqueue.topic.name": "dlq.app",
                "errors.deadletterqueue.copy.record.enable": "true",
            }
            app.alter_configs([ConfigResource("group", "mailers", settings)])
        with (
            Producer(**as_admin) as producer,
            ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS, **as_admin) as jobs,
            Consumer("dlq.app", auto_offset_reset="earliest", consumer_timeout_ms=WAIT_MS, **as_admin) as dead_letters,
        ):

            def dead_letter_for(value: bytes) -> bytes | None:
                producer.send("mails", value).get(WAIT_S)
                with next(jobs) as job:
                    job.reject("no")
                return next(dead_letters).value

            assert dead_letter_for(b"private") is None
            cluster.allow("app", "read", topic="mails")
            assert dead_letter_for(b"allowed") == b"allowed"
