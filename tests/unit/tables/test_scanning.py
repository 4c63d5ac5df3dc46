"""Ranges, `latest`, `split`, files and the progress bar, on a topic in memory."""

import csv
import io
import json
import subprocess
import sys
from decimal import Decimal
from pathlib import Path
from typing import Any

import pandas as pd
import pyarrow as pa
import pytest
from harness.memory_source import Log, Source
from harness.registry_api import InlineClient, RegistryApi
from klamm.client import TopicPartition, errors
from klamm.proto.restores import Restore
from klamm.tables import scan
from klamm.tables.connection import Connection
from klamm.tables.files import save


@pytest.fixture
def source(monkeypatch: pytest.MonkeyPatch) -> Source:
    keyed: Log = [(b"%d" % (number % 5), b"v") for number in range(23)]
    source = Source([*keyed, (b"1", None), None], [], [(None, b"v"), (None, b"v"), (b"", None), (b"", b"v")])
    monkeypatch.setattr(Connection, "source", lambda _, **options: source)
    return source


def places(*scans: Any) -> list[tuple[int, int]]:
    return sorted((row["_partition"], row["_offset"]) for each in scans for row in pa.table(each).to_pylist())


def test_a_scan_is_fixed_and_reads_as_its_reader_asks(source: Source) -> None:
    whole = scan("t", raw=True)
    source.logs[TopicPartition("t", 0)].append((b"late", b"v"))
    assert places(whole) == places(whole) == [*((0, offset) for offset in range(24)), *((2, n) for n in range(4))]
    source.polls, reader = 0, whole.reader()
    assert (source.polls, len(next(reader)), source.polls) == (0, 6, 1)
    del reader
    assert source.opened == 0
    assert places(scan("t", offset="2:4", partitions=[2])) == [(2, 2), (2, 3)]
    assert places(scan("t", offset="end"), scan("t", partitions=[])) == []
    source.id = "second"
    with pytest.raises(errors.OffsetOutOfRangeError):
        whole.reader().read_all()


def test_a_scan_fails_only_if_a_restore_has_lost_some_of_its_records(source: Source) -> None:
    kept = scan("t", raw=True, offset=":10")
    whole = scan("t", raw=True)
    begun = whole.reader()
    next(begun)
    source.restores = (Restore(1, (10, 0, 4)),)
    with pytest.raises(errors.OffsetOutOfRangeError):
        begun.read_all()
    with pytest.raises(errors.OffsetOutOfRangeError):
        next(whole.reader())
    assert len(places(kept)) == 14
    assert len(places(scan("t", raw=True))) == 28


def test_latest_is_the_last_record_of_each_key_in_the_range(source: Source) -> None:
    assert places(scan("t", latest=True)) == [(0, 18), (0, 19), (0, 20), (0, 22), (2, 0), (2, 1), (2, 3)]
    assert places(scan("t", latest=True, offset=":7", partitions=[0])) == [(0, offset) for offset in range(2, 7)]


@pytest.mark.parametrize("latest", [False, True])
@pytest.mark.parametrize("n", [4, pytest.param(40, marks=pytest.mark.job("long"))])
def test_the_parts_of_a_split_are_even_and_have_each_row_once(source: Source, latest: bool, n: int) -> None:
    parts = (whole := scan("t", latest=latest)).split(n)
    lengths = [sum(end - start for start, end in part.ranges.values()) for part in parts]
    assert (len(parts), max(lengths) - min(lengths)) == (n, 1)
    assert places(*parts) == places(whole) == places(*parts[0].split(2), *parts[1:])


def test_columns_are_those_that_were_named(source: Source) -> None:
    source.logs = {TopicPartition("t", 0): [(b"k", b'{"a": 1, "b": 2}'), (b"k", b'{"a": 3}'), (None, b'{"c": 1}')]}
    chosen = pa.table(scan("t", columns=["_offset", "a"]))
    assert chosen.to_pydict() == {"_offset": [0, 1, 2], "a": [1, 3, None]}
    assert scan("t", columns=["b"], on_error="keep").schema.names == ["b", "_error", "_value"]
    assert pa.table(scan("t", columns=["c"], latest=True)).to_pydict() == {"c": [None, 1]}
    for wrong in (["d"], [], "a"):
        with pytest.raises(ValueError, match="columns"):
            scan("t", columns=wrong)


def test_the_sample_has_both_ends_and_looks_behind_markers(source: Source) -> None:
    source.logs = {TopicPartition("t", 0): [*[None] * 5, (None, b'{"a": 1}'), *[None] * 20, (None, b'{"b": 1}'), None]}
    assert scan("t", sample_size=2).schema.names[:2] == ["a", "b"]


def test_a_sample_of_large_records_ends_early(source: Source, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("klamm.tables.scanning._SAMPLE_BYTES_MAX", 1000)
    source.logs = {TopicPartition("t", 0): [(None, b"x" * 1000)] * 1000}
    whole = scan("t")
    assert (source.polls, len(pa.table(whole))) == (2, 1000)


@pytest.mark.parametrize("is_terminal", [True, False])
def test_only_a_terminal_gets_a_bar(source: Source, monkeypatch: pytest.MonkeyPatch, is_terminal: bool) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", screen := type("Screen", (io.StringIO,), {"isatty": lambda _: is_terminal})())
    places(scan("t", progress=False))
    assert screen.getvalue() == ""
    places(scan("t"))
    assert "%" in screen.getvalue() if is_terminal else screen.getvalue() == ""


def test_csv_has_nested_values_as_json_and_loses_no_byte(tmp_path: Path) -> None:
    of = pa.list_(pa.struct({"at": pa.timestamp("ns", "UTC"), "map": pa.map_(pa.int32(), pa.binary())}))
    table = pa.table(
        {"key": ["ü\\".encode() + b"\xff", None], "in": pa.array([[{"at": 1, "map": [(1, b"a")]}], []], of)}
    )
    assert save(table.to_reader(), tmp_path / "t.csv", 1) == (1, 0)
    ((key, nested),) = list(csv.reader((tmp_path / "t.csv").read_text().splitlines()))[1:]
    assert (key, json.loads(nested)) == (r"ü\x5c\xff", [{"at": "1970-01-01 00:00:00.000000001Z", "map": {"1": "a"}}])


@pytest.mark.parametrize(
    ("column", "is_marked"),
    [
        (["1234567890123456789", "007", "1e5", "1.10", "1,000", " 12", ".5", "5.", "-0", "0.00000000001"], True),
        ([1234567890123456, -1234567890123456], True),
        (["42", "-5", "0", "0.25", "123456789012345", "1.2.3", "e5", "2026-01-31", "Привет", "東京"], False),
        ([123456789012345, -123456789012345], False),
        ([1e30, 0.1 + 0.2], False),
        ([Decimal("12.30")], False),
    ],
)
def test_csv_marks_only_what_a_spreadsheet_would_change(tmp_path: Path, column: list[object], is_marked: bool) -> None:
    saved = save(pa.table({"a": column}).to_reader(), tmp_path / "t.csv")
    cells = [row["a"] for row in csv.DictReader((tmp_path / "t.csv").read_text(encoding="utf-8").splitlines())]
    assert cells == ["'" * is_marked + str(value) for value in column]
    assert saved == (len(column), len(column) * is_marked)


def test_csv_keeps_formulas_as_text_and_numbers_as_numbers(tmp_path: Path) -> None:
    table = pa.table({"=name": ["=1+1", "", None], "amount": [-1.5, -2e-30, None], "raw": [b"@x", b"-3", b"+49"]})
    save(table.to_reader(), tmp_path / "t.csv")
    lines = (tmp_path / "t.csv").read_text().splitlines()
    assert lines == ['"\'=name","amount","raw"', '"\'=1+1",-1.5,"\'@x"', '"",-2e-30,-3', ',,"\'+49"']


@pytest.mark.job("tables")
def test_the_command_needs_no_pyarrow_and_the_package_names_its_extra() -> None:
    program = "import sys; sys.modules['pyarrow'] = None; import klamm.cli.consume; import klamm.tables"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "klamm[tables]" in done.stderr.splitlines()[-1]


def test_a_rare_field_gets_a_column_in_a_small_range_and_otherwise_goes_into_extra(
    source: Source, caplog: pytest.LogCaptureFixture
) -> None:
    usual: Log = [(None, b'{"a": 1}')] * 8
    rare = (None, b'{"a": 1, "rare": 2}')
    source.logs = {TopicPartition("t", 0): [*usual, rare, *usual, rare, *usual]}
    assert pa.table(scan("t", sample_size=4))["rare"].drop_null().to_pylist() == [2, 2]
    assert not caplog.records
    assert pa.table(scan("t", sample_size=2))["_extra"].drop_null().to_pylist() == ['{"rare":2}'] * 2
    (warning,) = caplog.messages
    assert "'rare'" in warning


def test_a_field_with_the_name_of_a_column_can_be_chosen(source: Source) -> None:
    source.logs = {TopicPartition("t", 0): [(None, b'{"_offset": 7}')]}
    assert pa.table(scan("t", columns=["_offset"])).to_pydict() == {"_offset": [0]}
    assert pa.table(scan("t", columns=["_offset_field"])).to_pydict() == {"_offset_field": [7]}


def test_a_scan_warns_if_only_some_schemas_have_fields(
    source: Source, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with RegistryApi() as api:
        monkeypatch.setattr(Connection, "registry", lambda _: InlineClient(api))
        order = {"type": "object", "properties": {"id": {"type": "integer"}}}
        api.register("t-value", json.dumps(order), schemaType="JSON")
        scan("t")
        assert not caplog.records
        api.register("t-value", json.dumps({"anyOf": [order, {"type": "string"}]}), schemaType="JSON")
        assert "value" in scan("t").schema.names
        assert "'value'" in caplog.text


def test_pandas_keeps_the_digits_of_integers_beside_a_null(source: Source, tmp_path: Path) -> None:
    source.logs = {TopicPartition("t", 0): [(None, b'{"id": 1234567890123456789}'), (None, b'{"item": "tea"}')]}
    whole = scan("t")
    save(whole.reader(), tmp_path / "t.parquet")
    frames = [
        pd.DataFrame.from_arrow(whole),
        pd.DataFrame.from_arrow(scan("t", columns=["id"], latest=True)),
        next(whole.reader()).to_pandas(),
        pd.read_parquet(tmp_path / "t.parquet"),
    ]
    for frame in frames:
        assert frame["id"].tolist() == [1234567890123456789, pd.NA]
    assert frames[0]["_offset"].dtype == "int64"
