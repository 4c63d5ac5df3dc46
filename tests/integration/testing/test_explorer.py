"""Programs, interrupting faults and the explorer, with a real cluster."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from harness.samples import run_shell, sample
from klamm.client import Admin, Consumer, Producer
from klamm.proto.errors import CommitFailedError
from klamm.testing import DeliveryError, Kit, ProgramError

SHOP = Path(__file__).resolve().parents[3] / "examples" / "shop"

CASES = """
import pytest

def test_first(klamm, module_state): pass

@pytest.fixture(scope="module")
def module_state():
    yield []
    print("MODULE ENDED")

class TestFresh:
    @pytest.mark.klamm_explore(only="lose_response")
    def test_state(self, klamm, tmp_path, module_state):
        assert not vars(self) and not list(tmp_path.iterdir()) and not klamm.topic("t").records()
        self.used = (tmp_path / "used").touch(), klamm.topic("t").seed([1]), module_state.append(1)
        assert len(module_state) < 2, "the second run"

@pytest.mark.klamm_explore(second=1)
def test_wrong_mark(klamm): pass

def test_other_address(klamm):
    klamm.run("sleep 100")
    klamm.group("billing").wait_caught_up(timeout_s=0)

def test_crash_loop(klamm):
    klamm.run(["sh", "-c", "echo no such host | tr a-z A-Z; exit 1"]).wait()
"""
LOSSES = """
import threading, pytest
from klamm.client import Consumer, Producer

def stored(klamm, keep):
    klamm.topic("orders").seed([1, 2, 3])
    options = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 5000}
    with Consumer("orders", bootstrap_servers=klamm.grpc_bootstrap_servers, **options) as consumer:
        values = [next(consumer).value]
        while values[-1] != b"3":
            values.append(next(consumer).value)
    return keep([int(each) if each.isdigit() else None for each in values])

pytestmark = pytest.mark.klamm_explore(only="bad_record", runs=1)

def test_keeps_the_bad_record(klamm):
    klamm.assert_exactly_once("orders", stored(klamm, list))

@pytest.fixture
def checked(klamm):
    yield (rows := [])
    klamm.assert_exactly_once("orders", rows)

def test_a_fixture_finds_the_bad_record(klamm, checked):
    checked += stored(klamm, list)

def test_loses_an_empty_item(klamm):
    assert [None, 1, 2, 3] == stored(klamm, lambda rows: rows[1:] if None in rows else [None, *rows])

def test_drops_the_batch(klamm):
    assert stored(klamm, lambda rows: [] if None in rows else rows) == [1, 2, 3]

def test_loses_what_a_second_check_is_about(klamm):
    rows = stored(klamm, list)
    klamm.assert_exactly_once("orders", rows)
    klamm.assert_exactly_once("orders", rows[:3], names=("orders", "mails"))

@pytest.fixture
def mails():
    yield (sent := [])
    assert sent == [1, 2, 3]

def test_loses_what_a_fixture_checks(klamm, mails):
    rows = stored(klamm, list)
    mails += [] if None in rows else rows
    klamm.assert_exactly_once("orders", rows)

def test_counts_on_the_right(klamm):
    wanted, rows = 3, stored(klamm, lambda rows: rows[2:] if None in rows else rows)
    assert wanted == len(rows)

def copied(klamm, change):
    klamm.topic("copies", partitions=1)
    values = change([b"%d" % each if each else b"\\xff{malformed" for each in stored(klamm, list)])
    with Producer(bootstrap_servers=klamm.grpc_bootstrap_servers) as producer:
        for value in values[:3]:
            producer.send("copies", value).get()
        late = threading.Timer(0.2, lambda: [producer.send("copies", value).get() for value in values[3:]])
        late.start()
        copies = klamm.topic("copies").wait_for(count=3)
        late.join()
    return [each.json for each in copies]

def test_passes_the_bad_record_on(klamm):
    assert copied(klamm, list) == [1, 2, 3]

def test_passes_it_on_and_spoils_another(klamm):
    assert copied(klamm, lambda values: [*values[:3], b""] if values[3:] else values) == [1, 2, 3]

WRITER = '''
import os, sys
from klamm.client import Producer
is_again = os.path.exists("began")
open("began", "w").close()
with Producer() as producer:
    for value in sys.argv[1 + is_again]:
        producer.send("copies", value.encode()).get()
'''

@pytest.mark.klamm_explore(only="refusal", runs=1)
@pytest.mark.parametrize("again", ["123", "113"], ids=["begins_again", "leaves_a_gap"])
def test_a_writer(klamm, tmp_path, again):
    klamm.topic("copies")
    klamm.run(["python", "-c", WRITER, "123", again], cwd=tmp_path).wait()
    klamm.assert_exactly_once([1, 2, 3], "copies")

@pytest.mark.klamm_explore(only="refusal", runs=1)
def test_a_filter_commits_and_stays_down(klamm):
    klamm.topic("orders").seed([1, 2, 0, 0])
    copies, servers = klamm.topic("copies"), {"bootstrap_servers": klamm.grpc_bootstrap_servers}
    options = {"group_id": "g", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with Consumer("orders", **servers, **options) as consumer, Producer(**servers) as producer:
        for _ in range(4):
            value = next(consumer).value
            consumer.commit()
            if value != b"0":
                producer.send("copies", value).get()
    klamm.assert_exactly_once([1, 2], copies)
"""
OUTAGES = """
import pytest

pytestmark = pytest.mark.klamm_explore(only="outage", outage_seconds=6)

READER = '''
import sys
from klamm.client import Consumer
values = []
with Consumer("orders", auto_offset_reset="earliest") as consumer:
    while len(values) < 3 and (polled := consumer.poll(3000)):
        values += [record.value.decode() for records in polled.values() for record in records]
open("export", "w").write(" ".join(values))
sys.exit(sys.argv[1] == "raises" and len(values) < 3)
'''
WRITER = '''
import os, sys, confluent_kafka as kafka
producer = kafka.Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]})
producer.list_topics("orders", timeout=30)
for value in "123":
    print(value, file=open("sent", "a"))
    producer.produce("orders", value)
unsent = producer.flush(3)
os._exit(sys.argv[1] == "raises" and unsent)
'''

@pytest.mark.parametrize("at_timeout", ["ends", "raises"])
def test_reader(klamm, tmp_path, at_timeout):
    klamm.topic("orders", partitions=3).seed([1, 2, 3])
    assert klamm.run(["python", "-c", READER, at_timeout], cwd=tmp_path).wait() == 0
    klamm.assert_exactly_once(["1", "2", "3"], (tmp_path / "export").read_text().split())

@pytest.mark.parametrize("at_timeout", ["ends", "raises"])
def test_writer(klamm, tmp_path, at_timeout):
    klamm.topic("orders")
    assert klamm.run(["python", "-c", WRITER, at_timeout], cwd=tmp_path).wait() == 0
    klamm.assert_exactly_once(["1", "2", "3"], (tmp_path / "sent").read_text().split())
    klamm.assert_at_least_once([1, 2, 3], "orders")

def test_short_timeouts(klamm):
    from klamm.client import Producer
    klamm.topic("orders")
    with Producer() as producer:
        producer.send("orders", b"1")
        klamm.topic("orders").wait_for(count=1, timeout_s=4)
"""
SHARED = """
import os, pathlib, pytest
from klamm.client import Consumer

@pytest.mark.klamm_explore(only="bad_record", runs=3)
def test_shared(klamm):
    pathlib.Path("worker-" + os.environ.get("PYTEST_XDIST_WORKER", "none")).touch()
    klamm.wait_until(lambda: len(list(pathlib.Path().glob("worker-*"))) > 1)
    klamm.topic("orders").seed([1])
    with Consumer("orders", bootstrap_servers=klamm.grpc_bootstrap_servers, auto_offset_reset="earliest") as consumer:
        next(consumer)
"""
OPEN_TRANSACTION = """
import os, signal, sys, confluent_kafka as kafka
settings = {"transactional.id": "sink", "transaction.timeout.ms": sys.argv[1]}
producer = kafka.Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], **settings})
producer.init_transactions()
producer.begin_transaction()
producer.produce("invoices", b"1")
producer.flush()
print("open")
signal.pause()
"""
PRODUCER = """
import os, sys, confluent_kafka as kafka
producer = kafka.Producer({"bootstrap.servers": os.environ["BROKERS"]})
offsets = []
producer.produce("invoices", b"once", on_delivery=lambda error, message: offsets.append(message.offset()))
producer.flush()
sys.exit(offsets != [0])
"""


def run(*arguments: object, cwd: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    env = {**os.environ, "PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    return subprocess.run(list(map(str, arguments)), cwd=cwd, env=env, capture_output=True, text=True, check=False)


def run_pytest(*arguments: object, cwd: Path, **variables: str) -> str:
    options = ("-q", "-s", "-p", "klamm.testing.pytest_plugin", "-p", "no:cacheprovider", "--klamm-brokers", "1")
    return run(sys.executable, "-m", "pytest", *options, *arguments, cwd=cwd, **variables).stdout


def test_the_shop_passes_its_tests() -> None:
    assert "3 passed" in run_pytest("--klamm-explore-seconds", "0", cwd=SHOP)


def test_the_shop_fails_with_a_planted_bug() -> None:
    assert "has 2 charges" in run_pytest("-k", "crash_before", cwd=SHOP, SHOP_BUG="double_charge")


@pytest.mark.parametrize(
    ("bug", "cause"), [("retry_from_memory", ".kill("), ("no_fencing", ".second_copy("), ("highest_id", "partition=")]
)
def test_the_explorer_finds_a_planted_bug(bug: str, cause: str) -> None:
    output = run_pytest("-m", "klamm_explore", "--klamm-brokers", "3", cwd=SHOP, SHOP_BUG=bug)
    assert cause in output.partition("Smallest cause:\n")[2].partition("With it")[0], output


def test_workers_share_a_plan_and_the_next_search_resumes(tmp_path: Path) -> None:
    (tmp_path / "test_shared.py").write_text(SHARED)
    command = (sys.executable, "-m", "pytest", "-p", "klamm.testing.pytest_plugin", "-p", "xdist.plugin")
    first = run(*command, "--klamm-brokers", "1", "-n", "2", cwd=tmp_path).stdout
    assert "1 passed" in first and "Covered: 3 of 4" in first, first
    assert "with earlier searches, 4 (100%)" in run(*command, "--klamm-brokers", "1", cwd=tmp_path).stdout


def test_check_lists_each_cause(tmp_path: Path) -> None:
    (tmp_path / "producer.py").write_text(PRODUCER)
    options = "--brokers 1 --env BROKERS --topic invoices --seeds 0 --only lose_response --only error"
    klamm, test = Path(sys.executable).with_name("klamm"), ("--", sys.executable, "producer.py")
    first = run(klamm, "check", *options.split(), "--keep-going", *test, cwd=tmp_path)
    assert first.returncode == 3 and first.stdout.count("Smallest cause:") == 2, first


def test_each_run_has_new_fixtures_and_a_failure_without_faults_is_named(tmp_path: Path) -> None:
    (tmp_path / "test_cases.py").write_text(CASES)
    output = run_pytest("-rN", cwd=tmp_path)  # where CI is set, the summary would repeat each message in full
    assert "the second run\n" in output and "passed at first, and then failed without any fault" in output
    assert "there is no argument 'second' (did you mean 'seconds'?)" in output
    assert output.count("no program has reached the cluster") == 2
    assert output.count("NO SUCH HOST") == 3  # once for each crash, and not again under "Output of"
    assert output.count("MODULE ENDED") == 1 and "3 failed, 1 passed, 1 error" in output


def test_a_surplus_is_excused_but_no_loss(tmp_path: Path) -> None:
    (tmp_path / "test_losses.py").write_text(LOSSES)
    output = run_pytest("-rN", cwd=tmp_path)
    assert dict(re.findall(r"::test_(\S+): nothing found .* (\d) excused", output)) == {
        "keeps_the_bad_record": "1",
        "a_fixture_finds_the_bad_record": "1",
        "passes_the_bad_record_on": "0",
        "a_writer[begins_again]": "1",
    }, output
    assert output.count("Smallest cause:\n") == 8 and "order 3 has no mail" in output, output


def test_an_outage_finds_who_gives_up_silently_but_not_who_fails_or_waits(tmp_path: Path) -> None:
    (tmp_path / "test_outages.py").write_text(OUTAGES)
    output = run_pytest("-rN", "--klamm-brokers", "3", cwd=tmp_path)
    assert dict(re.findall(r"::test_(\S+): nothing found .* (\d) excused\n  Tried: 1 outage of 6 s", output)) == {
        "reader[raises]": "0",
        "writer[raises]": "1",
        "short_timeouts": "0",
    }, output
    assert re.findall(r"Smallest cause:\n +(.*)", output) == [
        'klamm.on("Fetch", topic="orders", partition=2).outage(6.0)',
        'klamm.on("Produce", topic="orders").outage(6.0)',
    ], output


def test_check_prints_the_cause_as_a_command(tmp_path: Path) -> None:
    (tmp_path / "producer.py").write_text(PRODUCER)
    own = {"klamm check": "klamm check --brokers 1 --env BROKERS", "go test -count=1 ./...": "python producer.py"}
    output = run_shell(sample("explorer-check", own), tmp_path, exit_code=3)
    assert sample("explorer-check-output") in output


def test_check_refuses_a_fault_at_a_broker_that_it_lacks(tmp_path: Path) -> None:
    klamm = Path(sys.executable).with_name("klamm")
    result = run(klamm, "check", "--brokers", "1", "--fault", "Produce --broker 2 --hold", "--", "true", cwd=tmp_path)
    assert (result.returncode, result.stderr) == (2, "klamm: there is no broker 2; the brokers are 1\n")


def test_a_crash_loop_ends_a_wait(klamm: Kit) -> None:
    program = klamm.run(["sh", "-c", 'echo "no luck at $KAFKA_BOOTSTRAP_SERVERS"; exit 1'])
    with pytest.raises(ProgramError, match=f"(?s)crash loop.*no luck at {klamm.bootstrap_servers}"):
        klamm.group("billing").wait_caught_up()
    program.stop()


@pytest.mark.parametrize(("timeout_ms", "state"), [(60_000, "CompleteAbort"), (900_000, "Ongoing")])
def test_a_transaction_with_a_long_timeout_outlasts_a_crash(klamm: Kit, timeout_ms: int, state: str) -> None:
    """Flink commits it from its checkpoint after the restart."""
    klamm.topic("invoices")
    program = klamm.run(["python", "-c", OPEN_TRANSACTION, str(timeout_ms)])
    program.wait_for_output("open")
    program.kill()
    behind_it = klamm.topic("invoices").seed([2])
    assert klamm.topic("invoices").records() == ([] if state == "Ongoing" else behind_it)
    with Admin() as admin:
        klamm.wait_until(lambda: admin.describe_transactions(["sink"])["sink"].state == state)


def test_a_bad_record_reaches_consumers_but_not_the_checks(klamm: Kit) -> None:
    klamm.bad_record("orders", "null")
    [seeded] = klamm.topic("orders", partitions=1).seed([{"id": 7}])
    assert seeded.offset == 1
    klamm.assert_exactly_once("orders", [{"id": 7}])
    with pytest.raises(DeliveryError, match="order 7 has 2 rows"):
        klamm.assert_exactly_once("orders", [7, 7], source=lambda r: r.json["id"], names=("orders", "rows"))


@pytest.mark.klamm_allow_warnings("weak_acks")
def test_a_lost_broker_loses_what_only_it_has_acknowledged(klamm: Kit) -> None:
    topic = klamm.topic("readings", partitions=1)
    fault = klamm.on("Produce").lose_broker()
    with Producer(bootstrap_servers=klamm.grpc_bootstrap_servers, acks=1, enable_idempotence=False) as producer:
        producer.send("readings", b"1").get()
    fault.wait()
    assert topic.records() == []


@pytest.mark.job("main-paths")
def test_an_eviction_makes_the_held_commit_fail(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1).seed([1])
    fault = klamm.on("OffsetCommit").evict()
    options = {"group_id": "billing", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with Consumer("orders", bootstrap_servers=klamm.grpc_bootstrap_servers, **options) as consumer:
        next(consumer)
        with pytest.raises(CommitFailedError):
            consumer.commit()
    assert fault.wait().group == "billing" and not klamm.group("billing").committed()
