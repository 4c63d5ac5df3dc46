"""The image's tools do what first-run scripts ask of them, at a listener with TLS, logins and ACLs."""

import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.waiting import wait_for
from klamm.deploy.image.tools.__main__ import run
from klamm.deploy.local import LocalCluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=1, controllers=1, secure=True, broker_config={"offsets.topic.num.partitions": 1}) as one:
        yield one


class Shell:
    """Runs tools with the address of the cluster and a file of properties."""

    def __init__(self, cluster: LocalCluster, folder: Path, capture: pytest.CaptureFixture[str]) -> None:
        self._cluster, self._folder, self._capture = cluster, folder, capture
        self.log_in({})

    def log_in(self, changes: dict[str, str]) -> None:
        """With the properties of the super user, but for these."""
        properties = self._cluster.client_settings("java", "admin") | changes
        (self._folder / "client").write_text("".join(f"{key}={value}\n" for key, value in properties.items()))

    def attempt(self, command: str, typed: str = "") -> tuple[int, str]:
        """Returns the exit code, and the output or else the error."""
        name, *arguments = shlex.split(command)
        (self._folder / "input").write_text(typed)
        file_option = "-c" if name == "cub" else "--command-config"
        with (self._folder / "input").open() as stream, pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "stdin", stream)
            code = run(name, [*arguments, file_option, str(self._folder / "client")])
        printed = self._capture.readouterr()
        return code, printed.err if code else printed.out

    def __call__(self, command: str, typed: str = "", *, code: int = 0) -> str:
        ended_with, text = self.attempt(command, typed)
        assert ended_with == code, text
        return text


@pytest.fixture
def shell(cluster: LocalCluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Shell:
    return Shell(cluster, tmp_path, capsys)


def jaas(user: str, password: str) -> dict[str, str]:
    return {"sasl.jaas.config": f'PlainLoginModule required username="{user}" password="{password}";'}


def test_health_checks_pass_only_if_the_cluster_answers(shell: Shell, cluster: LocalCluster) -> None:
    port = cluster.kafka_bootstrap_servers.rpartition(":")[2]
    assert shell(f"kafka-cluster cluster-id --bootstrap-server :{port}").startswith("Cluster ID: ")
    versions = shell(f"kafka-broker-api-versions --bootstrap-server=SASL_SSL://127.0.0.1:{port}")
    assert f":{port} (id: 1 rack: null) -> (\n\tProduce(0): 0 to " in versions
    assert "LeaderId:               1\n" in shell("kafka-metadata-quorum describe --status")
    assert shell("cub kafka-ready 1 60") == ""
    assert "knows 1 of 2 brokers" in shell("cub kafka-ready 2 0", code=1)
    shell.log_in(jaas("admin", "wrong"))
    shell("kafka-broker-api-versions", code=1)
    shell.log_in({"ssl.truststore.location": ""})
    assert "certificate verify failed" in shell("kafka-topics --list", code=1)


@pytest.mark.job("main-paths")
def test_topics_are_made_changed_and_deleted(shell: Shell) -> None:
    create = "kafka-topics --create -topic letters.a --partitions 2 --replication-factor 1 --config retention.ms=5000"
    assert shell(create) == "Created topic letters.a.\n"
    assert "already exists" in shell(create, code=1)
    assert shell(f"{create} --if-not-exists") == ""
    shell("kafka-topics --alter --topic letters.a --partitions 3")
    topic = "kafka-configs --entity-type topics --entity-name letters.a"
    shell(f"{topic} --alter --add-config cleanup.policy=[compact,delete],segment.ms=60000 --delete-config retention.ms")
    assert [line.split()[0] for line in shell(f"{topic} --describe").splitlines()[1:]] == [
        "cleanup.policy=compact,delete",
        "segment.ms=60000",
    ]
    described = shell("kafka-topics --describe --topic letters.a")
    assert "PartitionCount: 3\tReplicationFactor: 1\t" in described and "segment.ms=60000" in described
    assert described.count("Leader: 1\tReplicas: 1\tIsr: 1") == 3
    assert shell("kafka-topics --describe --topic letters.a --under-replicated-partitions") == ""
    assert shell("kafka-topics --list --topic letters.*") == "letters.a\n"
    shell("kafka-topics --delete --topic letters.*")
    assert "does not exist" in shell("kafka-topics --describe --topic letters.a", code=1)
    shell("kafka-topics --delete --topic letters.a --if-exists")


def test_settings_of_brokers_and_quotas_are_changed(shell: Shell) -> None:
    shell("kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=7000000")
    assert "  log.retention.ms=7000000 " in shell("kafka-configs --describe --entity-type brokers")
    assert "  node.id=1 " in shell("kafka-configs --describe --broker 1 --all")
    shell("kafka-configs --alter --user bob --client-defaults --add-config producer_byte_rate=1024")
    quotas = shell("kafka-configs --describe --entity-type users --entity-type clients")
    assert "user-principal 'bob'" in quotas and quotas.endswith(" are producer_byte_rate=1024.0\n")


def test_a_new_user_writes_and_reads_what_its_acls_allow(shell: Shell) -> None:
    shell("kafka-topics --create --topic orders")
    user = "kafka-configs --entity-type users --entity-name ann"
    shell(f"{user} --alter --add-config SCRAM-SHA-256=[iterations=4097,password=a,b],SCRAM-SHA-512=[password=a,b]")
    assert "SCRAM-SHA-256=iterations=4097" in shell(f"{user} --describe")
    permissions = "--allow-principal User:ann --topic orders"
    shell(f"kafka-acls --add {permissions} --producer --consumer --group readers")
    assert "(principal=User:ann, host=*, operation=WRITE, permissionType=ALLOW)" in shell("kafka-acls --list")

    shell.log_in(jaas("ann", "a,b") | {"sasl.mechanism": "PLAIN"})
    shell("kafka-console-producer --topic orders --property parse.key=true --property key.separator=:", "a:1\nb:2\nc:3")
    read = "kafka-console-consumer --topic orders"
    assert shell(f"{read} --from-beginning --max-messages 2 --property print.key=true") == "a\t1\nb\t2\n"
    assert shell(f"{read} --partition 0 --offset 2 --max-messages 1") == "3\n"
    assert shell(f"{read} --timeout-ms 1") == ""
    assert shell(f"{read} --group readers --from-beginning --max-messages 1") == "1\n"
    assert shell(f"{read} --group readers --from-beginning --max-messages 2") == "2\n3\n"
    assert shell("kafka-consumer-groups --list") == "readers\n"

    shell.log_in({})
    assert "nothing was removed" in shell(f"kafka-acls --remove {permissions} --operation Write", code=1)
    shell(f"kafka-acls --remove {permissions} --operation Write", "y\n")
    wait_for(lambda: "WRITE" not in shell("kafka-acls --list --topic orders"))
    shell.log_in(jaas("ann", "a,b"))
    assert "Authorization" in shell("kafka-console-producer --topic orders", "4\n", code=1)
