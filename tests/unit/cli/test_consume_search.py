"""`klamm consume` with --key, --where, --latest and --output, against a fake cluster."""

import json

import pytest
from harness.fake_orders import cluster_with_orders
from harness.klamm_command import klamm
from klamm.cli.record_printer import Printer
from klamm.cli.record_selection import Selection
from klamm.client import Consumer, Producer, TopicPartition
from klamm.operations.field_filter import parse_filter
from klamm.operations.record_search import NOT_JSON, FilterReport, fit_conditions, is_key

pytestmark = pytest.mark.job("operations")

RECORDS = [
    (0, b"ann", json.dumps({"city": "東京", "state": "new"}).encode()),
    (0, b"bob", b'{"state": "new", "total": 90071992547409.93}'),
    (1, b"ann", b'{"state": "paid"}'),
    (1, b"eve", b'{"state": "new"}'),
    (1, b"eve", None),
    (0, None, b"plain"),
    (0, None, b"\0\0\0\0\x07\x02"),
]


@pytest.fixture(scope="module")
def cluster():
    with cluster_with_orders(partitions=2) as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for number, (partition, key, value) in enumerate(RECORDS):
                producer.send("orders", value, key, partition=partition, timestamp_ms=1_800_000_000_000 + number)
        yield cluster


@pytest.mark.parametrize(
    ("options", "places"),
    [
        (["--key", "ann"], "0:0 1:0"),
        (["--key", "ann", "-e"], "0:0 1:0"),
        (["--key", "an"], ""),
        (["--key", "eve", "-n", "1"], "1:1"),
        (["--key", "ann", "--latest"], "1:0"),
        (["--key", "eve", "--latest"], ""),
        (["--where", "city = '東京'"], "0:0"),
        (["--where", "state = NEW", "--where", "total = 90071992547409.93"], "0:1"),
        (["--where", "total = 90071992547409.94"], ""),
        (["--where", "state = new", "--offset", "1:end"], "0:1 1:1"),
        (["--where", "state = new", "--latest"], "0:1"),
        (["--latest", "--from-beginning"], "0:1 0:2 0:3 1:0"),
        (["--latest", "-n", "1"], "0:1"),
        (["--latest", "--timestamp", ":1800000000002"], "0:0 0:1"),
    ],
)
def test_a_search_prints_what_exists_now(cluster, options, places):
    result = klamm("consume", "orders", "-f", "%p:%o ", *options, cluster=cluster)
    assert (result.exit_code, sorted(result.stdout.split())) == (0, places.split())


def test_a_search_says_which_records_it_could_not_read(cluster):
    first, total = klamm("consume", "orders", "--where", "state", cluster=cluster).stderr.splitlines()
    assert first.endswith("orders-0, offset 2: the record could not be searched, because its value is not JSON")
    assert "2 records in all" in total
    assert "no registry" in klamm("consume", "orders", "--where", "a", "-o", "3:end", cluster=cluster).stderr
    assert not klamm("consume", "orders", "--key", "ann", cluster=cluster).stderr


def test_a_search_counts_what_it_could_not_compare(cluster):
    result = klamm("consume", "orders", "--where", "state > -1h", "-o", "0:2", cluster=cluster)
    first, total = result.stderr.splitlines()
    assert first.endswith("the record could not be compared, because 'state' has text, but '-1h' is a time")
    assert (result.stdout, total) == ("", "klamm: 4 records in all could not be compared.")


def test_a_record_that_fails_another_condition_needs_no_comparison(cluster):
    result = klamm("consume", "orders", "--where", "state > 5 and state = lost", "-o", "0:2", cluster=cluster)
    assert result.output == ""


def test_a_search_says_that_no_record_has_a_field(cluster):
    result = klamm("consume", "orders", "--where", "State = new and Totl > 1", "-o", "0:2", cluster=cluster)
    assert result.output == "klamm: None of the searched records has the field 'Totl'.\n"
    assert klamm("consume", "orders", "--where", "totl > 1", "--key", "nobody", cluster=cluster).output == ""


@pytest.mark.parametrize("options", ["--key a --group g", "--where a --share g", "--latest -g g", "--where a="])
def test_a_search_that_cannot_work_is_refused(options):
    assert klamm("consume", "orders", *options.split()).exit_code == 2


def test_a_file_of_json_lines_has_what_json_prints(cluster, tmp_path):
    file = tmp_path / "orders.jsonl"
    saved = klamm("consume", "orders", "--output", str(file), cluster=cluster)
    assert saved.stderr == f"Wrote 7 records to {file}.\n"
    printed = klamm("consume", "orders", "-o", ":end", "--json", cluster=cluster).stdout
    assert sorted(file.read_text().splitlines()) == sorted(printed.splitlines())
    assert klamm("consume", "missing", "--output", str(tmp_path / "missing.jsonl"), cluster=cluster).exit_code == 1
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize(
    "values", [[b'{"a": 1},{"a": 1}', b""], [b'[{"a": 1}', b'{"a": 1}]'], [b'{"a": 1},0,[0', b"0]"]]
)
def test_broken_values_do_not_complete_each_other(values):
    verdicts = fit_conditions(parse_filter("a = 1", 0), [*values, b'{"a": 1}'], FilterReport())
    assert verdicts == [NOT_JSON, NOT_JSON, True]


def test_the_schema_of_a_key_decides_whether_it_is_a_string():
    assert is_key("12345", b"\0", '"12345"') and is_key("12345", b"\0", "12345")
    assert is_key('{"id":1}', b"\0", '{"id": 1}')
    assert not is_key("1234", b"\0", "12345") and not is_key("12345", b'"12345"', None)


class InterruptedOutput:
    """Ctrl-C strikes at the second write."""

    has_written = False

    def write(self, data):
        if self.has_written:
            raise KeyboardInterrupt
        self.has_written = True

    def flush(self):
        pass


def test_a_group_stands_after_the_last_printed_record_at_ctrl_c(cluster):
    partition = TopicPartition("orders", 0)
    printer = Printer(InterruptedOutput(), lambda records: [record.value for record in records], None)
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id="g", auto_offset_reset="earliest") as consumer:
        consumer.assign([partition])
        with pytest.raises(KeyboardInterrupt):
            printer.print_range(consumer, {partition: 4}, None, Selection(None, None, ()))
        assert consumer.position(partition) == 1
