"""What `klamm produce` stores and says when a broker refuses a batch."""

import re
import tempfile
from pathlib import Path

import pytest
from harness.fake_broker import ProduceFault
from harness.fake_orders import cluster_with_orders
from harness.klamm_command import klamm
from klamm.proto.errors import ErrorCode

pytestmark = pytest.mark.job("operations")


@pytest.fixture
def cluster():
    with cluster_with_orders(partitions=2) as cluster:
        yield cluster


def load(cluster, lines, *options):
    done = klamm("produce", "orders", *options, cluster=cluster, stdin=b"\n".join(lines))
    assert done.exit_code == 1
    return " ".join(done.stderr.split())


def stored(cluster):
    return sorted(map(int, klamm("consume", "orders", "-o", ":end", cluster=cluster).stdout.split()))


def to_partition(partition, number):
    return b'{"value": "%d", "partition": %d}' % (number, partition)


@pytest.mark.parametrize("acks", ["all", "1"])
def test_no_line_follows_a_failed_batch_into_its_partition(cluster, acks):
    cluster.faults.append(ProduceFault(error=ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    lines = [b"%d" % number + b" " * 1000 for number in range(1, 3001)]  # several batches
    said = load(cluster, lines, "--partition", "0", "--acks", acks)
    assert "klamm: line 1: orders: " in said and said.endswith("No line is stored.")
    assert stored(cluster) == []


def test_the_later_lines_that_other_partitions_have_stored_are_named(cluster):
    cluster.faults.append(ProduceFault(error=ErrorCode.INVALID_RECORD, partition=1, times=9))
    lines = [to_partition(0, 1), b"", to_partition(1, 3), b"", to_partition(0, 5), to_partition(0, 6)]
    said = load(cluster, [*lines, to_partition(1, 7), to_partition(0, 8), b"bad"], "--json", "--keep-partitions")
    assert said.startswith("Wrote 4 records to orders. klamm: line 3: ")
    assert said.endswith("Lines 1 to 2 are stored. Of the later lines, only these are stored: 5 to 6, 8.")
    assert stored(cluster) == [1, 5, 6, 8]


def test_many_scattered_lines_are_listed_in_a_file(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    cluster.faults.append(ProduceFault(error=ErrorCode.TOPIC_AUTHORIZATION_FAILED, partition=0))
    lines = [to_partition(number % 2, number) for number in range(1, 41)]
    said = load(cluster, lines, "--json", "--keep-partitions")
    [file] = re.findall(r"Line 1 is stored\. .* listed in (\S+\.txt)", said)
    assert [1, *map(int, Path(file).read_text().split())] == stored(cluster)


def test_a_line_whose_first_attempt_had_no_answer_is_not_called_missing(cluster):
    cluster.faults.append(ProduceFault(error=ErrorCode.REQUEST_TIMED_OUT, append=True))
    cluster.faults.append(ProduceFault(error=ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    said = load(cluster, [b"1"])
    assert said.endswith("These lines may or may not be stored: 1. No other line is stored.")
