"""A new client finds the cluster while a broker is down, and from the ports for Kafka clients."""

from pathlib import Path

import pytest
from docs.readme import page
from harness.own_network import ran_in_own_network
from harness.samples import KAFKA_SERVERS, run_python, run_shell, sample
from klamm.client import Consumer, Producer
from klamm.testing import Kit


def test_the_sdk_finds_its_ports_from_those_for_kafka_clients(klamm: Kit) -> None:
    klamm.topic("orders")
    servers = f"127.0.0.1:1,{klamm.bootstrap_servers}"  # the first one is down
    with Producer(bootstrap_servers=servers, client_id="shop") as producer:
        producer.send("orders", b"lamp")
    with Consumer("orders", bootstrap_servers=servers, client_id="shop", auto_offset_reset="earliest") as consumer:
        assert next(consumer).value == b"lamp"
    assert {request.client for request in klamm.requests()} == {"shop"}, "faults must not hit the search"


def test_a_program_for_aiokafka_runs_with_a_changed_import(klamm: Kit, tmp_path: Path) -> None:
    program = sample("changed-import", {KAFKA_SERVERS: klamm.bootstrap_servers})
    assert run_python(program, tmp_path) == "b'hello'\n"


def test_the_readmes_program_works_with_any_broker_killed(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    if ran_in_own_network(request):
        return
    program = page.program("from klamm.client import Producer, read\n")
    try:
        for broker in (1, 2, 3):
            run_shell(f"klamm up && klamm broker kill {broker}", tmp_path)
            printed = [line.split(" ", 1)[1] for line in run_python(program, tmp_path).splitlines()]
            assert printed == [f"{offset} b'greeter' b'hello {offset % 10}'" for offset in range(10 * broker)]
    finally:
        run_shell("klamm down", tmp_path)
