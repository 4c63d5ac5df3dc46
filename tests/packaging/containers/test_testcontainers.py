"""Programs that use testcontainers: with its own KafkaContainer, and with ours."""

import os
import subprocess
from pathlib import Path

import pytest
from containers.kafka_records import VALUES, consume, produce
from containers.registry import check_registry
from harness.free_ports import free_range
from harness.samples import run_python, sample
from harness.waiting import wait_for
from klamm.client import Admin, Producer
from klamm.testing.container import KlammContainer
from testcontainers.community.kafka import KafkaContainer

JARS = Path(os.environ.get("KLAMM_CONTAINER_JARS", "missing"))
PROGRAM = Path(__file__).parent / "java" / "Containers.java"


@pytest.mark.skipif(not JARS.exists(), reason="needs Java and Maven")
def test_the_kafka_containers_for_java_work_with_the_image(image: str) -> None:
    command = ["java", "-cp", f"{JARS}/*", str(PROGRAM), image]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout.splitlines() == ["as apache/kafka", "as confluentinc/cp-kafka"], done.stderr


def test_the_kafka_container_of_testcontainers_works_with_the_image(image: str) -> None:
    with KafkaContainer(image) as kafka:
        produce(kafka.get_bootstrap_server(), "orders")
        assert consume(kafka.get_bootstrap_server(), "orders") == VALUES


def test_the_programs_of_the_page_write_a_record(image: str, tmp_path: Path) -> None:
    ours = {'"klamm"': repr(image)}
    for program in (sample("testcontainers-kafka", ours), sample("testcontainers-klamm", ours)):
        assert "0" in run_python(program, tmp_path).splitlines()


def test_the_kafka_container_works_with_kraft(image: str) -> None:
    with KafkaContainer(image).with_kraft() as kafka:
        produce(kafka.get_bootstrap_server(), "orders")
        assert consume(kafka.get_bootstrap_server(), "orders") == VALUES


def test_klamm_container_serves_kafka_clients_and_its_own(image: str) -> None:
    with KlammContainer(image).with_env("KAFKA_NUM_PARTITIONS", "3") as klamm:
        with Producer(bootstrap_servers=klamm.bootstrap_servers) as producer:
            for value in VALUES:
                producer.send("orders", value, partition=0)
        assert consume(klamm.kafka_bootstrap_servers, "orders") == VALUES
        with Admin(bootstrap_servers=klamm.bootstrap_servers) as admin:
            assert len(admin.describe_topics(["orders"])[0].partitions) == 3


def test_klamm_container_can_have_a_registry(image: str) -> None:
    with KlammContainer(image, registry=True) as klamm:
        check_registry(klamm.get_registry_url())
        assert b"orders-value" in klamm.exec("klamm schemas list").output, "the command finds the registry"


@pytest.mark.parametrize("read_only", [False, True])
def test_klamm_container_with_fixed_ports_returns_after_a_restart(image: str, read_only: bool) -> None:
    with KlammContainer(image, read_only=read_only).with_bind_ports(9092, free_range(1)) as klamm:
        produce(klamm.kafka_bootstrap_servers, "orders")
        container = klamm.get_wrapped_container()
        container.restart()
        wait_for(lambda: container.logs().count(b"Kafka Server started") == 2)
        assert consume(klamm.kafka_bootstrap_servers, "orders") == VALUES
