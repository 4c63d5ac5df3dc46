"""`klamm consume`, `produce` and `topics trim` on a real cluster, and the recipes of docs/use/command-line.md."""

import json
import shlex
import subprocess
import time
from collections.abc import Callable
from typing import Any

import pytest
from harness.klamm_command import KLAMM, run_klamm
from harness.samples import sample
from harness.waiting import WAIT_MS
from klamm.client import Admin, Consumer, Producer
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import OffsetOutOfRangeError
from klamm.testing import Kit, wait_until

type Run = Callable[..., str]


@pytest.fixture
def run(plain_cluster: LocalCluster) -> Run:
    def run(command: str, typed: str = "", code: int = 0) -> str:
        variables = {"KLAMM_BOOTSTRAP_SERVERS": plain_cluster.bootstrap_servers}
        words = shlex.split(command, comments=True)
        done = run_klamm(*words, answer=typed, environment=variables, is_known=True)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    return run


@pytest.mark.job("main-paths")
@pytest.mark.usefixtures("clean_cluster")
def test_the_recipes_of_the_page(run: Run) -> None:
    def run_line(line: str) -> str:
        shown = ""
        for command in line.split(" | "):
            if command.startswith("klamm "):
                shown = run(command.removeprefix("klamm "), shown)
            else:
                shown = subprocess.check_output(shlex.split(command), text=True)
        return shown

    for line in (sample("cli-write") + sample("cli-copy")).replace("\\\n", "").splitlines():
        run_line(line)
    assert "retention.bytes=1000000000 (1 GB), retention.ms=604800000 (7 days)" in run("topics describe orders")
    for line in (sample("cli-read") + sample("cli-find")).splitlines():
        assert run_line(line).split() == line.partition("#")[2].split(), line
    assert json.loads(run_line(sample("cli-spellings").strip()))
    dry, real = map(run_line, sample("cli-trim").splitlines())
    assert "nothing to delete" in dry and "Deleted the records at 2 offsets of topic orders on the cluster at" in real
    both = run("consume orders copy -o :3 -f '%t:%k:%s '").split()
    assert sorted(both) == ["copy:ann:bread", "copy:ann:tea", "copy:bob:milk", "orders:ann:bread"]


def test_a_copy_is_exact(run: Run, plain_cluster: LocalCluster, fresh_topic: str) -> None:
    headers = [("a", b"1"), ("a", None), ("a", b""), ("ü", b"\xff\x00")]
    records: list[Any] = [
        (b"k", b"\xff\n\x00", headers, 2, 1_700_000_000_123),
        (b"k", None, [], 2, 5),
        (b"", b"", [], 2, 0),
        (None, "a\r\n\u2028".encode(), [], 0, 1_600_000_000_000),
        (b"\xfe", b"null", [], 0, -1),
    ]
    for topic in (fresh_topic, f"{fresh_topic}-copy"):
        run(f"topics create {topic} -p 3 --config retention.ms=-1")  # or retention may delete these old records
    with Producer(bootstrap_servers=plain_cluster.bootstrap_servers) as producer:
        for key, value, *rest in records:
            producer.send(fresh_topic, value, key, *rest)
    run(f"produce {fresh_topic}-copy --json --keep-partitions", run(f"consume {fresh_topic} -o :end --json"))
    servers = plain_cluster.bootstrap_servers
    settings: dict[str, Any] = {"auto_offset_reset": "earliest", "consumer_timeout_ms": WAIT_MS}
    with Consumer(f"{fresh_topic}-copy", bootstrap_servers=servers, **settings) as consumer:
        copies = sorted((next(consumer) for _ in records), key=lambda each: -each.partition)
    assert [(each.key, each.value, each.headers, each.partition, each.timestamp) for each in copies] == records
    future = json.dumps({"value": "late", "timestamp": 2**50, "partition": 1})
    refused = run(f"produce {fresh_topic} --json --keep-partitions", f'{{"value": "", "partition": 0}}\n{future}', 1)
    assert "Wrote 1 record" in refused and "line 2: its time is further ahead" in refused


@pytest.mark.parametrize(
    ("setting", "fields", "reason"),
    [
        ("cleanup.policy=compact", {"key": None}, "no key"),
        ("message.timestamp.after.max.ms=1h", {"timestamp": 2**45}, "after.max.ms"),
        ("message.timestamp.before.max.ms=1h", {"timestamp": 5}, "before.max.ms"),
        ("max.message.bytes=2000", {"value": "x" * 1500}, "max.message.bytes"),  # with the header
    ],
)
def test_a_load_ends_exactly_before_a_line_that_the_topic_would_refuse(
    run: Run, fresh_topic: str, setting: str, fields: dict[str, Any], reason: str
) -> None:
    run(f"topics create {fresh_topic} -p 3 -c retention.ms=-1 -c {setting}")
    rows = [{"key": str(number), "value": str(number)} for number in range(1, 41)]
    rows[19] |= fields
    refused = run(f"produce {fresh_topic} --json -H note={'x' * 600}", "\n".join(map(json.dumps, rows)), 1)
    assert "line 20: " in refused and reason in refused and "Lines 1 to 19 are stored, and no later" in refused
    assert sorted(map(int, run(f"consume {fresh_topic} -o :end").split())) == list(range(1, 20))


def test_ranges_end_at_markers_and_in_empty_partitions(run: Run, plain_cluster: LocalCluster, fresh_topic: str) -> None:
    run(f"topics create {fresh_topic} -p 2")
    with Producer(bootstrap_servers=plain_cluster.bootstrap_servers, transactional_id=fresh_topic) as producer:
        producer.init_transactions()
        for value, end in ((b"a", "commit"), (b"b", "commit"), (b"x", "abort")):  # at the offsets 0, 2 and 4
            producer.begin_transaction()
            producer.send(fresh_topic, value, partition=0).get()
            getattr(producer, f"{end}_transaction")()
    wait_until(lambda: json.loads(run(f"topics offsets {fresh_topic} --json"))[0]["log_end_offset"] == 6)
    for wanted, values in {":end": "a b", "1:4": "b", "3:99": "", "-1:end": "b", "-9:-1": "a"}.items():
        assert run(f"consume {fresh_topic} -o {wanted}").split() == values.split()
    assert run(f"consume {fresh_topic} --isolation-level read_uncommitted -o -1 -e") == "x\n"


def test_ranges_end_in_the_gaps_of_a_compacted_topic(klamm: Kit) -> None:
    def run(command: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        servers = ("--bootstrap-servers", klamm.cluster.bootstrap_servers)
        return run_klamm(*command.split(), *servers, answer=typed, is_known=True)

    run("topics create prices -p 1 --config cleanup.policy=compact --config max.compaction.lag.ms=1h")
    run("produce prices -k :", "a:0\nb:1\nb:2\nb:3\nb:4\n")
    klamm.time.advance(days=2)
    for wanted, values in {":end": "0 4", "0:3": "0", "1:3": "", "1:end": "4", "-2:end": "0 4"}.items():
        assert run(f"consume prices -o {wanted}").stdout.split() == values.split()
    refused = run("topics trim prices -o end --dry-run")
    assert refused.returncode == 1 and "the topic is compacted" in refused.stderr


def test_a_range_of_time_has_the_records_behind_later_ones(run: Run, fresh_topic: str) -> None:
    run(f"topics create {fresh_topic} -p 1")
    now_ms = int(time.time() * 1000)
    ages = (30, 1, 50, 31, 2, 32)
    lines = (json.dumps({"value": str(age), "timestamp": now_ms - age * 3_600_000}) for age in ages)
    run(f"produce {fresh_topic} --json", "\n".join(lines))
    ranges = {"-40h:-20h": "30 31 32", "-40h:-20h -n 2": "30 31", ":-40h": "50", "-20h -n 2": "1 2"}
    for wanted, values in ranges.items():
        assert run(f"consume {fresh_topic} -t {wanted}").split() == values.split()


def test_trim_by_time_and_to_the_end(run: Run, plain_cluster: LocalCluster, fresh_topic: str) -> None:
    run(f"topics create {fresh_topic} -p 3")
    now_ms = int(time.time() * 1000)
    ages = [(0, 5), (0, 3), (0, 1), (1, 5)]
    lines = (json.dumps({"value": f"{h}h", "timestamp": now_ms - h * 3_600_000, "partition": p}) for p, h in ages)
    run(f"produce {fresh_topic} --json --keep-partitions", "\n".join(lines))
    assert run(f"consume {fresh_topic} -t -4h:-2h") == "3h\n"
    assert "Would delete the records at 4 offsets" in run(f"topics trim {fresh_topic} -o end --dry-run")
    done = json.loads(run(f"topics trim {fresh_topic} -t -2h --json"))
    assert [each["new_start_offset"] for each in done["partitions"]] == [2, 1, 0]
    assert f"{fresh_topic}-0 before offset 2 were deleted" in run(f"consume {fresh_topic} -o 0 -n 1", code=1)
    assert run(f"consume {fresh_topic} -o start -n 1") == "1h\n"
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        with pytest.raises(OffsetOutOfRangeError, match="after the end"):
            admin.delete_records({(fresh_topic, 0): 4})
        assert admin.delete_records({(fresh_topic, 0): -1}) == {(fresh_topic, 0): 3}
    assert run(f"consume {fresh_topic} -o :end") == ""


def test_a_regular_expression_finds_new_topics(run: Run, plain_cluster: LocalCluster, fresh_topic: str) -> None:
    run(f"produce {fresh_topic}-a -p 0", "old\nlast\n")
    command = [str(KLAMM), "consume", "-r", f"{fresh_topic}-.", "-o", "-1", "-n", "2"]
    command += ["--bootstrap-servers", plain_cluster.bootstrap_servers]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as reader:
        try:
            assert reader.stdout is not None and reader.stdout.readline() == "last\n"
            run(f"produce {fresh_topic}-b --create-topic", "new\n")
            assert (reader.stdout.read(), reader.wait()) == ("new\n", 0)
        finally:
            reader.kill()


@pytest.mark.usefixtures("clean_cluster")
def test_produce_stops_at_a_record_that_retention_would_delete_at_once(run: Run) -> None:
    lines = '{"value": "new"}\n{"value": "old", "timestamp": 1000}\n'
    run("topics create readings -c retention.ms=7d")
    said = " ".join(run("produce readings --json", lines, code=1).split())
    assert "Wrote 1 record" in said and "line 2: its timestamp is older" in said
    assert "readings --config retention.ms=-1" in said
    run("produce history --json", lines)  # a new topic has no retention
    assert run("consume history --offset :end").split() == ["new", "old"]


@pytest.mark.usefixtures("clean_cluster")
def test_topics_are_shown_with_the_size_of_one_replica(run: Run) -> None:
    run("topics create blobs -p 2")
    run("produce blobs", "x" * 100_000 + "\n")
    (listed,) = json.loads(run("topics list --json"))
    assert 100_000 < listed["size_bytes"] < 100_500
    assert "100 kB" in run("topics list")
    assert "size of one replica: 100 kB" in run("topics describe blobs")


def test_an_interrupted_load_says_where_it_stopped(clean_cluster: LocalCluster) -> None:
    servers = clean_cluster.bootstrap_servers
    command = [KLAMM, "produce", "interrupted-load", "--create-topic", "--bootstrap-server", servers]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as loader,
        Consumer("interrupted-load", bootstrap_servers=servers, auto_offset_reset="earliest") as consumer,
    ):
        loader.stdin.write("one\ntwo\n")
        loader.stdin.flush()
        assert {next(consumer).value, next(consumer).value} == {b"one", b"two"}
        loader.terminate()
        assert "Interrupted at line 3. The lines before it were written" in loader.stderr.read()
        assert loader.wait() == 130
