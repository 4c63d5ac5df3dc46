"""The guides to producing, consuming and retention in docs/use/, on a real cluster."""

import shlex
import subprocess
from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from harness.samples import run_python, sample
from klamm.client import Admin, OffsetAndMetadata, Producer, TopicPartition
from klamm.proto.errors import InvalidRecordError
from klamm.testing import Kit


def run_line(klamm: Kit, line: str) -> str:
    """Runs a line of a sample, which may be a pipe, and returns what it prints."""
    shown = ""
    for command in line.split(" | "):
        program, *words = shlex.split(command)
        if program == "klamm":
            variables = {"KLAMM_BOOTSTRAP_SERVERS": klamm.grpc_bootstrap_servers}
            done = run_klamm(*words, answer=shown, environment=variables, is_known=True)
            assert done.returncode == 0, done.stdout + done.stderr
            shown = done.stdout
        else:
            shown = subprocess.check_output([program, *words], text=True)
    return shown


def test_the_producers_write_their_records(klamm: Kit, tmp_path: Path) -> None:
    programs = (sample("producer-send"), sample("producer-wait"), sample("producer-async"))
    variables = {"KLAMM_BOOTSTRAP_SERVERS": klamm.grpc_bootstrap_servers}
    assert [run_python(program, tmp_path, variables) for program in programs] == ["", "0 2\n", "0 3\n"]
    assert [record.text for record in klamm.topic("purchases").records()] == ["tea", "milk", "bread", "salt"]


def test_a_loop_with_an_errback_goes_on_after_a_refused_result(klamm: Kit, tmp_path: Path) -> None:
    klamm.topic("purchases").seed([b"tea"])
    klamm.topic("receipts")
    klamm.on("Produce", topic="receipts").error("INVALID_RECORD")
    variables = {"KLAMM_BOOTSTRAP_SERVERS": klamm.grpc_bootstrap_servers}
    assert "no receipt for offset 0 " in run_python(sample("consumer-results"), tmp_path, variables)
    klamm.group("receipts").wait_caught_up()


def test_a_group_shows_its_lag_and_is_reset(klamm: Kit) -> None:
    klamm.topic("orders").seed(range(40))
    partition = TopicPartition("orders", 0)
    with Admin(bootstrap_servers=klamm.grpc_bootstrap_servers) as admin:
        admin.alter_consumer_group_offsets("shipping", {partition: OffsetAndMetadata(25)})
        assert run_line(klamm, sample("consumer-lag")).split() == sample("consumer-lag-output").split()
        committed = []
        for line in sample("consumer-reset").splitlines():
            run_line(klamm, line)
            committed.append(admin.list_consumer_group_offsets("shipping")[partition].offset)
    assert committed == [25, 0]


def test_retention_is_set_and_removed(klamm: Kit) -> None:
    create, alter = sample("retention-limits").splitlines()
    run_line(klamm, create)
    clicks = klamm.topic("clicks")
    clicks.seed(["expires"])
    klamm.time.advance(days=29)
    assert len(clicks.records()) == 1
    klamm.time.advance(days=2)
    assert clicks.records() == []

    run_line(klamm, alter)
    clicks.seed(["stays"])
    klamm.time.advance(days=31)
    assert len(clicks.records()) == 1


def test_a_customer_is_erased(klamm: Kit) -> None:
    for line in sample("retention-erase").splitlines():
        run_line(klamm, line)
    assert [record.value for record in klamm.topic("customers").records()] == [b"12 Mill Lane", None]
    klamm.time.advance(days=1, minutes=5)
    assert not any(record.value for record in klamm.topic("customers").records())


@pytest.mark.klamm_allow_warnings("refused_records")
def test_a_compacted_topic_takes_keys_and_tombstones(klamm: Kit) -> None:
    for line in sample("retention-compact").splitlines():
        run_line(klamm, line)
    with Producer(bootstrap_servers=klamm.grpc_bootstrap_servers) as producer:
        producer.send("prices", None, key=b"tea")
        producer.flush()
        with pytest.raises(InvalidRecordError):
            producer.send("prices", b"5").get()
    assert [record.value for record in klamm.topic("prices").records()] == [b"3", b"2", b"4", None]
