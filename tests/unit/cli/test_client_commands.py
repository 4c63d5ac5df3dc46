"""The client commands of `klamm` (topics, produce, consume, brokers, dump-log), against a fake cluster."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness.fake_broker import FakeCluster, ProduceFault
from harness.fake_orders import cluster_with_orders
from harness.klamm_command import KLAMM, klamm
from harness.samples import sample
from klamm.cli.terminal import output
from klamm.client import Admin
from klamm.client.network.wait_log import WaitLog
from klamm.client.produce import sender
from klamm.proto.broker_pb2 import MetadataRequest
from klamm.proto.controller_pb2 import DISK_FULL, BrokerDisk
from klamm.proto.errors import ErrorCode
from klamm.proto.records.batch import set_offset_and_epoch
from klamm.proto.records.codec import build_batch, new_builder

pytestmark = pytest.mark.job("operations")


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        yield cluster


def test_several_topics_are_created_together_or_not_at_all(cluster: FakeCluster) -> None:
    def create(*arguments: str) -> Any:
        return klamm("topics", "create", *arguments, cluster=cluster)

    assert create("a", "orders").exit_code == 1
    assert "--partitions 3" in create("a", "3").stderr
    created = json.loads(create("a", "orders", "b", "a", "--if-not-exists", "--json").stdout)
    assert [(topic["name"], topic["created"]) for topic in created] == [("a", True), ("orders", False), ("b", True)]
    assert create("c", "d", "-p", "2").stdout.count("with 2 partitions") == 2
    assert json.loads(create("e", "--json").stdout)["name"] == "e"


def test_describe_shows_offsets(cluster: FakeCluster) -> None:
    klamm("produce", "orders", "--partition", "1", cluster=cluster, stdin=b"a\nb\nc\n")
    lines = klamm("topics", "describe", "orders", cluster=cluster).stdout.splitlines()
    assert [line.split()[-2:] for line in lines if line.split()[:1] in (["0"], ["1"])] == [["0", "0"], ["0", "3"]]
    (topic,) = json.loads(klamm("topics", "describe", "orders", "--json", cluster=cluster).stdout)
    assert [(entry["log_start_offset"], entry["log_end_offset"]) for entry in topic["partitions"]] == [(0, 0), (0, 3)]


def test_topics(cluster: FakeCluster) -> None:
    assert klamm("topics", "create", "new", "-p", "3", cluster=cluster).output.startswith(
        "Created topic new with 3 partitions"
    )
    again = klamm("topics", "create", "new", cluster=cluster)
    assert (again.exit_code, again.stderr) == (1, "klamm: new: a topic of this name exists\n")
    assert klamm("topics", "create", "new", "--if-not-exists", cluster=cluster).exit_code == 0
    listed = klamm("topics", "list", "--json", cluster=cluster)
    assert json.loads(listed.stdout) == [
        {"name": "new", "partitions": 3, "size_bytes": None},
        {"name": "orders", "partitions": 2, "size_bytes": None},
    ]
    table = klamm("topics", "list", cluster=cluster).stdout
    assert "orders" in table and "healthy" in table
    assert klamm("topics", "delete", "new", cluster=cluster).exit_code == 0
    missing = klamm("topics", "delete", "new", cluster=cluster)
    assert (
        missing.exit_code == 1 and "topic 'new' does not exist" in missing.stderr and "Traceback" not in missing.output
    )


def test_the_topic_of_the_registry_is_listed_only_with_the_internal_ones(cluster: FakeCluster) -> None:
    klamm("topics", "create", "_schemas", cluster=cluster)
    assert "_schemas" not in klamm("topics", "list", cluster=cluster).stdout
    assert "_schemas" in klamm("topics", "list", "--internal", cluster=cluster).stdout


def test_a_full_disk_is_named_wherever_the_state_is(cluster: FakeCluster) -> None:
    for broker in cluster.brokers:
        broker.disk = BrokerDisk(total_bytes=1000, free_bytes=10, state=DISK_FULL)
    shown = klamm("topics", "list", cluster=cluster).stdout
    assert "2 on a full disk" in shown and "healthy" not in shown
    assert "active, disk full" in klamm("brokers", cluster=cluster).stdout
    brokers = json.loads(klamm("brokers", "--json", cluster=cluster).stdout)
    assert (brokers[0]["disk_state"], brokers[0]["disk_free_bytes"]) == ("full", 10)


def test_produce_and_consume(cluster: FakeCluster) -> None:
    lines = b"".join(b"key%d:value %d\n" % (number % 3, number) for number in range(50))
    produced = klamm("produce", "orders", "-k", ":", "-H", "from=test", "-z", "zstd", cluster=cluster, stdin=lines)
    assert (produced.exit_code, produced.stderr) == (0, "Wrote 50 records to orders.\n")
    consumed = klamm("consume", "orders", "-b", "-e", "-f", "%t %k=%s %h\\n", cluster=cluster)
    assert consumed.exit_code == 0
    expected = [f"orders key{number % 3}=value {number} from=test" for number in range(50)]
    assert sorted(consumed.stdout.splitlines()) == sorted(expected)
    some = klamm("consume", "orders", "--from-beginning", "-n", "7", "--json", cluster=cluster)
    records = [json.loads(line) for line in some.stdout.splitlines()]
    assert len(records) == 7
    assert set(records[0]) >= {"topic", "partition", "offset", "timestamp", "key", "value", "headers"}


def test_one_partition_is_singular(cluster: FakeCluster) -> None:
    assert "with 1 partition and" in klamm("topics", "create", "new", "-p", "1", cluster=cluster).output


def test_produce_says_once_why_it_waits(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sender, "PATIENCE_MS", 0)
    fault = ProduceFault(error=ErrorCode.NOT_ENOUGH_REPLICAS, times=10**6)
    cluster.faults.append(fault)
    failed = WaitLog.failed
    looks_at_a_refusal = []

    def end_the_fault_after_three_looks(log: WaitLog, goal: str, reason: object, **options: Any) -> None:
        if "NOT_ENOUGH_REPLICAS" in str(reason):  # without patience, the first request would count as a wait too
            failed(log, goal, reason, **options)
            looks_at_a_refusal.append(reason)
        if len(looks_at_a_refusal) == 3:
            fault.times = 1

    monkeypatch.setattr(WaitLog, "failed", end_the_fault_after_three_looks)
    done = klamm("produce", "orders", "-p", "1", cluster=cluster, stdin=b"x\n")
    waiting, wrote = done.stderr.splitlines()
    assert waiting.startswith("Waiting to write: orders-1: NOT_ENOUGH_REPLICAS: ")
    assert waiting.endswith("retried for up to 120 seconds.")
    assert (done.exit_code, done.stdout, wrote) == (0, "", "Wrote 1 record to orders.")


def test_produce_reports_a_new_topic(cluster: FakeCluster) -> None:
    cluster.auto_create = True
    first, second = (klamm("produce", "offers", cluster=cluster, stdin=b"x\n") for _ in range(2))
    assert (first.stderr, second.stderr) == ("Wrote 1 record to offers (new topic).\n", "Wrote 1 record to offers.\n")


@pytest.mark.parametrize("typo", ["ordres", "ORDERS", "order"])
def test_produce_does_not_create_a_likely_typo_unasked(cluster: FakeCluster, typo: str) -> None:
    cluster.auto_create = True
    refused = klamm("produce", typo, cluster=cluster, stdin=b"y\n")  # a record, and not an answer
    assert refused.exit_code == 1 and "'orders'" in refused.stderr and "--create-topic" in refused.stderr
    assert list(cluster.topics) == ["orders"]


def test_produce_creates_topics_whose_names_differ_on_purpose(cluster: FakeCluster) -> None:
    cluster.auto_create = True
    for name in ("orders-eu", "orders-us", "orders.dlq", "day-30", "day-31"):
        assert klamm("produce", name, cluster=cluster, stdin=b"x\n").exit_code == 0, name


def test_produce_creates_a_topic_on_request_even_if_the_cluster_would_not(cluster: FakeCluster) -> None:
    for _ in range(2):
        assert klamm("produce", "ordres", "--create-topic", cluster=cluster, stdin=b"x\n").exit_code == 0
    assert klamm("consume", "ordres", "-b", "-e", cluster=cluster).stdout == "x\nx\n"


def test_produce_asks_about_a_likely_typo_on_a_terminal(cluster: FakeCluster) -> None:
    def typed(keys: bytes) -> int:
        keyboard, terminal = os.openpty()
        try:
            os.write(keyboard, keys)
            command = [str(KLAMM), "produce", "ordres", "--brokers", cluster.bootstrap_servers]
            return subprocess.run(command, stdin=terminal, capture_output=True, timeout=60, check=False).returncode
        finally:
            os.close(keyboard)
            os.close(terminal)

    cluster.auto_create = True
    assert typed(b"\n") == 1 and "ordres" not in cluster.topics
    assert typed(b"y\ntea\n\x04") == 0
    assert klamm("consume", "ordres", "-b", "-e", cluster=cluster).stdout == "tea\n"


def test_produce_gives_every_record_one_key(cluster: FakeCluster) -> None:
    assert klamm("produce", "orders", "--key", "ann", cluster=cluster, stdin=b"a:1\nb\n").exit_code == 0
    lines = klamm("consume", "orders", "-o", "json", "-o", ":end", cluster=cluster).stdout.splitlines()
    assert [(each["key"], each["value"]) for each in map(json.loads, lines)] == [("ann", "a:1"), ("ann", "b")]


def test_describe_says_why_writes_are_refused(cluster: FakeCluster) -> None:
    def refusals() -> Any:
        return json.loads(klamm("topic", "describe", "orders", "-o", "json", cluster=cluster).stdout)[0][
            "write_refusals"
        ]

    assert refusals() == []
    for broker in cluster.brokers:
        broker.disk = BrokerDisk(total_bytes=1000, free_bytes=10, state=DISK_FULL)
    [refusal] = refusals()
    assert (refusal["reason"], refusal["partitions"]) == ("disk_full", [0, 1])
    assert refusal["message"] in klamm("topics", "describe", "orders", cluster=cluster).stdout


def test_describe_warns_if_it_cannot_know(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    assert klamm("topics", "describe", cluster=cluster).stderr == ""
    describe = Admin.describe_cluster  # a controller that is left alone still describes the quorum
    monkeypatch.setattr(Admin, "describe_cluster", lambda admin: describe(admin)._replace(controller_id=None))
    assert "no controller is active" in klamm("topics", "describe", cluster=cluster).stderr


def test_offsets_of_a_topic_and_of_a_group(cluster: FakeCluster) -> None:
    assert klamm("produce", "orders", "-p", "1", cluster=cluster, stdin=b"x\ny\n").exit_code == 0
    shown = json.loads(klamm("topics", "offsets", "orders", "--json", cluster=cluster).stdout)
    assert [(each["partition"], each["log_end_offset"]) for each in shown] == [(0, 0), (1, 2)]
    assert klamm("consume", "orders", "-g", "readers", "-b", "-n", "2", cluster=cluster).exit_code == 0
    deleted = klamm("groups", "delete-offsets", "readers", "--topic", "orders:1", cluster=cluster)
    where = f"the cluster at {cluster.bootstrap_servers}"
    assert deleted.stdout == f"Deleted the offsets of group readers for 1 partition on {where}.\n", deleted.stderr


def test_a_group_reads_several_topics_and_commits_only_what_it_has_printed(cluster: FakeCluster) -> None:
    klamm("topics", "create", "offers", "-p", "1", cluster=cluster)
    for topic in ("orders", "offers"):
        klamm("produce", topic, "-p", "0", cluster=cluster, stdin=b"1\n2\n")
    command = ("consume", "--group", "g", "--format", "%t:%s ")
    first = klamm(*command, "--regex", "o.*", "-b", "-n", "3", cluster=cluster).stdout.split()
    rest = klamm(*command, "orders", "offers", "-o", ":end", cluster=cluster).stdout.split()
    assert (len(first), sorted(first + rest)) == (3, ["offers:1", "offers:2", "orders:1", "orders:2"])


def test_the_topics_of_a_regex_are_not_looked_up_one_by_one(cluster):
    for number in range(5):
        cluster.create_topic(f"shop{number}", 1)
    klamm("produce", "shop3", cluster=cluster, stdin=b"tea\n")
    cluster.requests.clear()
    consumed = klamm("consume", "--regex", "shop.", "-b", "--exit-at-end", "--format", "%t:%s", cluster=cluster)
    assert consumed.stdout == "shop3:tea"
    lookups = [request for request in cluster.requests if isinstance(request, MetadataRequest)]
    assert lookups
    assert not [request for request in lookups if len(request.topics) == 1]


def test_a_new_group_begins_at_the_oldest_record_unless_told_otherwise(cluster: FakeCluster) -> None:
    def read(group, *options):
        return klamm("consume", "orders", "--group", group, "--exit-at-end", *options, cluster=cluster).stdout.split()

    klamm("produce", "orders", "-p", "0", cluster=cluster, stdin=b"1\n2\n")
    assert (read("new"), read("late", "--offset", "end")) == (["1", "2"], [])
    klamm("produce", "orders", "-p", "0", cluster=cluster, stdin=b"3\n")
    assert (read("new"), read("late")) == (["3"], ["3"])


def test_a_group_does_not_skip_records_that_were_deleted_before_it_read_them(cluster: FakeCluster) -> None:
    command = ("consume", "orders", "--group", "g", "--exit-at-end")
    for line in (b"1", b"2", b"3"):
        klamm("produce", "orders", "-p", "0", cluster=cluster, stdin=line)
    assert klamm(*command, "-b", "-n", "1", cluster=cluster).stdout == "1\n"
    cluster.partition("orders", 0).log_start_offset = 2
    stopped = klamm(*command, cluster=cluster)
    assert stopped.exit_code == 1 and "were deleted before group 'g' read them" in stopped.stderr
    assert klamm(*command, "--from-beginning", cluster=cluster).stdout == "3\n"


def test_headers_may_repeat_and_separators_be_anything(cluster: FakeCluster) -> None:
    arguments = ("produce", "orders", "-H", "a=1", "-H", "a=2", "-k")
    for separator, line in (("§", "k§v"), ("\\t", "k\tv"), ("→", "k→v")):
        assert klamm(*arguments, separator, cluster=cluster, stdin=line.encode()).exit_code == 0
    consumed = klamm("consume", "orders", "-b", "-e", "-f", "%k=%s %h\\n", cluster=cluster)
    assert consumed.stdout.splitlines() == ["k=v a=1,a=2"] * 3
    refused = klamm(*arguments, "\\", cluster=cluster, stdin=b"")
    assert refused.exit_code == 2 and "--key-separator" in refused.stderr


def test_consume_from_an_offset_and_from_the_end(cluster: FakeCluster, tmp_path: Path) -> None:
    file = tmp_path / "lines"
    file.write_bytes(b"".join(b"%d\n" % number for number in range(20)))
    assert klamm("produce", "orders", "-f", str(file), "-p", "1", cluster=cluster).exit_code == 0
    arguments = ("consume", "orders", "-p", "1", "-e", "-f", "%p:%o:%s ")
    assert klamm(*arguments, "-o", "17", cluster=cluster).stdout == "1:17:17 1:18:18 1:19:19 "
    assert klamm(*arguments, "-o", "-2", cluster=cluster).stdout == "1:18:18 1:19:19 "
    assert klamm(*arguments, "-t", "2999-01-01T00:00:00Z", cluster=cluster).stdout == ""
    assert len(klamm(*arguments, "-t", "0", cluster=cluster).stdout.split()) == 20


@pytest.mark.parametrize(
    ("arguments", "exit_code", "message"),
    [
        (["consume", "missing"], 1, "topic 'missing' does not exist"),
        (["consume", "orders", "-p", "9"], 1, "has no partition 9; its partitions are 0 to 1"),
        (["produce", "missing"], 1, "klamm topics create missing"),
        (["produce", "order"], 1, "did you mean 'orders'?"),
        (["consume", "ordres"], 1, "did you mean 'orders'?"),
        (["topics", "describe", "ordesr"], 1, "did you mean 'orders'?"),
        (["topics", "delete", "ordesr"], 1, "did you mean 'orders'?"),
        (["groups", "describe", "nobody"], 1, "group 'nobody' does not exist"),
        (["partitions", "elect-leaders", "ordesr"], 1, "did you mean 'orders'?"),
        (["partitions", "reassign", "orders", "--brokers", "1,x"], 2, "such as 2 or broker-2"),
        (["partitions", "reassign", "orders", "--brokers", "1,broker-1"], 2, "twice"),
        (["partitions", "reassign", "orders", "--brokers", "1,7"], 1, "there is no broker-7"),
        (["partitions", "reassign"], 2, "--all-topics"),
        (["partitions", "elect-leaders", "orders", "--leader", "1"], 2, "--election-type unclean"),
        (["partitions", "elect-leaders"], 2, "--all-topic-partitions"),
        (["produce", "orders", "-z", "brotli"], 2, "compression_type"),
        (["produce", "orders", "--acks", "7"], 2, "acks"),
        (["produce", "orders", "-H", "nothing"], 2, "KEY=VALUE"),
        (["topics", "alter", "orders"], 2, "--partitions"),
        (["topics", "list", "--bootstrap-servers", "nonsense"], 2, "bootstrap_servers"),
        (["consume", "orders", "-b", "-o", "5"], 2, "--from-beginning and --offset cannot be used together"),
        (["consume", "orders", "-f", "%q"], 2, "unknown field %q"),
        (["groups", "list", "--state", "Stabel"], 2, "must be one of Stable, Empty"),
        (["consume", "orders", "-t", "yesterday"], 2, "yesterday"),
        (["consume", "orders", "-o", "7:5"], 2, "ends before it starts"),
        (["consume", "orders", "-g", "g", "-o", ":5"], 2, "--group continues at the committed offsets"),
        (["consume", "-r", "order"], 1, "no topic matches"),
        (["consume", "-r", "*"], 2, "not a valid regular expression"),
        (["produce", "orders", "--keep-partitions"], 2, "requires --json"),
        (["produce", "orders", "--key", "ann", "-k", ":"], 2, "cannot be used together"),
        (["produce", "orders", "--key", "ann", "--json"], 2, "cannot be used together"),
        (["produce", "orders", "--key-field", "id", "--json"], 2, "cannot be used together"),
        (["produce", "orders", "--time-field", "at", "-k", ":"], 2, "--time-field cannot"),
        (["produce", "orders", "--time-field", "at", "--delay", "1s"], 2, "--time-field cannot"),
        (["produce", "orders", "-o", "json"], 2, "No such option"),
        (["topics", "list", "-o", "yaml"], 2, "only the value json"),
        (["produce", "orders", "--json", "-k", ":"], 2, "cannot be used together"),
        (["topics", "alter", "orders", "--config", "retention.ms=1GB"], 2, "retention.ms: '1GB' must be a duration"),
        (["configs", "alter", "log.retention.bytes=1h"], 2, "must be a size"),
        (["topics", "trim", "orders"], 2, "either --offset or --timestamp"),
        (["topics", "trim", "orders", "-o", "-1"], 2, "must be an offset or end"),
        (["topics", "trim", "orders", "-t", "7d"], 2, "such as -1h"),
        (["topics", "trim", "orders", "-t", "2999-01-01T00:00Z"], 2, "in the future"),
        (["topics", "trim", "orders", "-o", "5"], 1, "orders-0 ends at offset 0, so nothing was deleted"),
        (["topics", "trim", "orders", "-o", "end", "-p", "9"], 1, "has no partition 9"),
        (["topics", "trim", "ordres", "-o", "end"], 1, "did you mean 'orders'?"),
    ],
)
def test_a_mistake_is_reported_in_one_line(
    cluster: FakeCluster, arguments: list[str], exit_code: int, message: str
) -> None:
    result = klamm(*arguments, cluster=cluster, stdin=b"x\n")
    assert result.exit_code == exit_code
    assert message in " ".join(result.stderr.replace("│", " ").split())
    assert "Traceback" not in result.output


def test_the_options_of_kafkas_tools(cluster: FakeCluster) -> None:
    servers = ("--bootstrap-server", cluster.bootstrap_servers)
    created = klamm("topics", *servers, "--create", "--topic", "new", "--partitions", "3", "--replication-factor", "3")
    assert created.output.startswith("Created topic new with 3 partitions"), created.output
    assert "new" in klamm("topics", "--list", *servers).stdout
    assert klamm("produce", "--topic", "new", *servers, stdin=b"x\n").exit_code == 0
    assert klamm("consume", "--topic", "new", "--from-beginning", "--max-messages", "1", *servers).stdout == "x\n"
    assert klamm("topics", "--delete", "--topic=new", *servers).exit_code == 0


@pytest.mark.parametrize(
    ("words", "found"),
    [("consume ord", "orders"), ("topics describe ", "orders"), ("groups describe b", ""), ("produce x", "")],
)
def test_names_are_completed(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, words: str, found: str) -> None:
    monkeypatch.setenv("_KLAMM_COMPLETE", "complete_bash")
    monkeypatch.setenv("COMP_WORDS", f"klamm {words}")
    monkeypatch.setenv("COMP_CWORD", str(len(words.split(" "))))
    assert klamm(cluster=cluster).stdout.split() == found.split()
    assert klamm().stdout.strip() == "", "without a cluster it stays silent"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("topcs", "topics"),
        ("topic lst", "topics list"),
        ("topics discribe", "topics describe"),
        ("describe", "topics describe` or `klamm groups describe` or `klamm queues describe"),
        ("topics deleet", "topics delete"),
        ("groups delete-offset", "groups delete-offsets"),
        ("topics delete-records", "topics trim"),
        ("topics trim-prefix", "topics trim"),
        ("kafka-delete-records.sh", "topics trim"),
        ("kafka-console-consumer.sh", "consume"),
        ("reassign-partitions", "partitions reassign"),
    ],
)
def test_an_unknown_command_names_the_known_one(typed: str, meant: str) -> None:
    refused = klamm(*typed.split())
    assert refused.exit_code == 2
    assert f"Did you mean `klamm {meant}`?" in " ".join(refused.stderr.split())


@pytest.mark.parametrize(
    "typed", ["topics delete-records", "topics deleterecords", "topics clean", "topics drop", "clear", "cleanup"]
)
def test_no_hint_names_a_command_that_deletes_more(typed: str) -> None:
    refused = klamm(*typed.split())
    hint = " ".join(refused.stderr.split()).partition("Did you mean")[2]
    assert refused.exit_code == 2 and not any(word in hint for word in ("delete", "clean", "drop"))


def test_all_topics_are_deleted_only_on_request(cluster: FakeCluster) -> None:
    assert klamm("topics", "delete", cluster=cluster).exit_code == 2
    assert klamm("topics", "delete", "orders", "--all", cluster=cluster).exit_code == 2
    assert "orders" in klamm("topics", "list", cluster=cluster).stdout
    for _ in range(2):
        assert klamm("topics", "delete", "--all", cluster=cluster).exit_code == 0
        assert "orders" not in klamm("topics", "list", cluster=cluster).stdout


def test_a_deletion_with_an_unknown_name_deletes_nothing(cluster: FakeCluster) -> None:
    refused = klamm("topics", "delete", "orders", "_schemas", cluster=cluster)
    assert refused.exit_code == 1
    assert "'_schemas'" in refused.stderr
    assert "orders" in klamm("topics", "list", cluster=cluster).stdout


def test_a_deletion_asks_on_a_terminal_and_names_the_cluster(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    where = f"on the cluster at {cluster.bootstrap_servers}"
    refused = klamm("topics", "delete", "orders", cluster=cluster, stdin=b"n\n")
    assert refused.exit_code == 1 and f"Delete topic orders with all records {where}?" in refused.stderr
    assert "orders" in klamm("topics", "list", cluster=cluster).stdout
    assert klamm("topics", "delete", "orders", cluster=cluster, stdin=b"y\n").exit_code == 0
    klamm("topics", "create", "orders", cluster=cluster)
    unasked = klamm("topics", "delete", "orders", "--yes", cluster=cluster)
    assert (unasked.stdout, unasked.stderr) == (f"Deleted topic orders {where}.\n", "")


def test_trim_names_the_groups_that_it_would_stop(cluster: FakeCluster) -> None:
    klamm("produce", "orders", "-p", "1", cluster=cluster, stdin=b"a\nb\nc\n")
    for group, offset in (("behind", "1"), ("ahead", "2"), ("klamm-sent-back.mails", "0")):
        klamm("groups", "reset-offsets", group, "-t", "orders:1", "--to-offset", offset, "--execute", cluster=cluster)
    shown = klamm("topics", "trim", "orders", "-o", "2", "-p", "1", "--dry-run", "--json", cluster=cluster)
    assert "This stops 1 group with unread records: behind." in shown.stderr
    assert json.loads(shown.stdout)["stopped_groups"] == ["behind"]


def test_trim_shows_what_would_go_and_asks(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    klamm("produce", "orders", "-p", "1", cluster=cluster, stdin=b"a\nb\nc\n")
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    refused = klamm("topics", "trim", "orders", "-o", "2", "-p", "1", cluster=cluster, stdin=b"n\n")
    question = f"Delete the records at 2 offsets of topic orders on the cluster at {cluster.bootstrap_servers}?"
    assert refused.exit_code == 1 and question in refused.stderr
    assert refused.stdout.splitlines()[2].split() == ["1", "0", "2", "3", "2"]


@pytest.mark.parametrize(
    ("line", "options", "message"),
    [
        (b'{"value": 5}', (), "line 2: the value must be a string"),
        (b'{"value": "b", "partition": 7}', ("--keep-partitions",), "line 2: "),
        (b'{"value": "b"}', ("--keep-partitions",), 'line 2: the field "partition" is missing'),
        pytest.param(b'{"value": "%s"}' % (b"b" * 2**20), (), "line 2: the record is larger", id="large"),
    ],
)
def test_produce_stops_at_a_bad_line_and_says_what_was_written(
    cluster: FakeCluster, line: bytes, options: tuple[str, ...], message: str
) -> None:
    lines = b'{"value": "a", "partition": 0}\n%s\n{"value": "c", "partition": 0}\n' % line
    done = klamm("produce", "orders", "--json", *options, cluster=cluster, stdin=lines)
    assert done.exit_code == 1 and done.stderr.startswith(f"Wrote 1 record to orders.\nklamm: {message}")
    assert klamm("consume", "orders", "-o", ":end", cluster=cluster).stdout == "a\n"


def test_produce_loads_json_lines_and_counts_the_empty_ones(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    line = '{"customer": {"id": 7}, "created_at": 4102444800}'
    Path("orders.jsonl").write_bytes(f"{line}\r\n\r\n{{}}\r\n".encode("utf-8-sig"))
    done = klamm(*sample("cli-load").split()[1:], cluster=cluster)
    assert done.stderr.startswith("Wrote 1 record to orders.\nklamm: line 3: it has no field 'customer.id'")
    [record] = map(json.loads, klamm("consume", "orders", "-o", ":end", "--json", cluster=cluster).stdout.splitlines())
    assert (record["key"], record["timestamp"], record["value"]) == ("7", 4102444800000, line)


def test_suggested_commands_name_the_cluster_that_the_user_has_named(cluster: FakeCluster) -> None:
    option = f"--bootstrap-servers {cluster.bootstrap_servers}"
    klamm("topics", "delete", "orders", cluster=cluster)
    assert klamm("topics", "list", *option.split()).stdout.endswith(f": klamm topics create {option} NAME\n")
    assert klamm("topics", "list", cluster=cluster).stdout.endswith(": klamm topics create NAME\n")


def test_no_cluster() -> None:
    result = klamm("topics", "list")
    assert result.exit_code == 1
    assert result.stderr.startswith("klamm: no broker responds at 127.0.0.1:1")


def test_brokers(cluster: FakeCluster) -> None:
    listed = json.loads(klamm("brokers", "--json", cluster=cluster).stdout)
    assert [broker["broker_id"] for broker in listed] == [0, 1, 2]
    assert "active" in klamm("brokers", cluster=cluster).stdout


def segment(tmp_path: Path) -> Path:
    data = bytearray()
    for base in (100, 103):
        builder = new_builder(1 << 16)
        for number in range(3):
            builder.append(number, 5, b"k", b"value-%d" % (base + number), [])
        batch = build_batch(builder, 0)
        set_offset_and_epoch(batch, base, 7)
        data += batch
    file = tmp_path / "00000000000000000100.log"
    file.write_bytes(data)
    return file


def test_dump_log(tmp_path: Path) -> None:
    file = segment(tmp_path)
    shown = klamm("dump-log", str(file), "--records")
    assert shown.exit_code == 0
    assert "offsets 100..102  records 3  leader epoch 7" in shown.stdout
    assert "b'value-105'" in shown.stdout and "2 batches, 6 records" in shown.stdout
    documents = [json.loads(line) for line in klamm("dump-log", str(file), "-r", "--json").stdout.splitlines()]
    assert [entry["batch"]["base_offset"] for entry in documents if "batch" in entry] == [100, 103]
    assert next(entry["record"]["value"] for entry in documents if "record" in entry) == "value-100"
    assert documents[-1]["error"] is None


@pytest.mark.parametrize("lost_bytes", [1, 50, 100])
def test_dump_log_of_a_damaged_segment(tmp_path: Path, lost_bytes: int) -> None:
    file = segment(tmp_path)
    data = bytearray(file.read_bytes())
    file.write_bytes(data[:-lost_bytes])
    shown = klamm("dump-log", str(file))
    assert shown.exit_code == 1 and "damaged at byte" in shown.stdout
    data[70] ^= 1
    file.write_bytes(data)
    flipped = klamm("dump-log", str(file))
    assert flipped.exit_code == 1 and "WRONG" in flipped.stdout
    assert klamm("dump-log", str(tmp_path / "none")).exit_code == 2


def test_dump_log_of_an_empty_segment(tmp_path: Path) -> None:
    file = tmp_path / "empty.log"
    file.touch()
    assert klamm("dump-log", str(file)).stdout == "0 batches, 0 records, 0 bytes: no errors found\n"


def test_a_time_beyond_the_calendar_is_printed_as_its_number(cluster: FakeCluster) -> None:
    lines = b'{"value": "", "timestamp": 5}\n{"value": "", "timestamp": 1769860800000000}\n'  # microseconds
    assert klamm("produce", "orders", "--json", "-p", "0", cluster=cluster, stdin=lines).exit_code == 0
    printed = klamm("consume", "orders", "-o", ":end", "-f", "%D ", cluster=cluster).stdout
    assert printed == "1970-01-01T00:00:00.005+00:00 1769860800000000 "
