"""`write` against a real cluster and registry: scans and Confluent's deserializers read what it has written."""

import json
import random
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.registry_api import record
from harness.samples import KAFKA_SERVERS, SDK_SERVERS, run_python, run_shell, sample
from klamm.client.errors import KafkaError, MessageSizeTooLargeError
from klamm.proto.errors import InvalidTimestampError
from klamm.proto.records.key_hash import partition_for_key
from klamm.schemas.registry_client import RegistryClient
from klamm.tables import InvalidRecordError, InvalidSchemaError, RegistrySettings, scan, write, writing
from klamm.testing import Kit

FORMATS: list[Any] = ["avro", "protobuf", "json"]
ORDERS = pa.table({"customer": ["ann", "bob", "ann"], "count": [2, 1, None]})
NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
SCALARS: dict[Any, Callable[[random.Random], Any]] = {
    pa.bool_(): lambda dice: dice.random() < 0.5,
    pa.int16(): lambda dice: dice.randrange(-300, 300),
    pa.int64(): lambda dice: dice.choice([0, -(2**63), 2**63 - 1, 2**53 + 1]),
    pa.uint64(): lambda dice: dice.choice([0, 2**64 - 1]),
    pa.float64(): lambda dice: dice.choice([0.0, 1e308, 5e-324, dice.random()]),
    pa.string(): lambda dice: dice.choice(["", "2030-01-01", 'é"\n\0😀']),
    pa.string_view(): lambda dice: "tea" * dice.randrange(9),
    pa.decimal128(20, 4): lambda dice: Decimal(dice.randrange(-(10**19), 10**19)).scaleb(-4),
    pa.date32(): lambda dice: date.min + timedelta(dice.randrange(3_600_000)),
    pa.timestamp("us", "UTC"): lambda dice: NOON + timedelta(microseconds=dice.randrange(-(10**16), 10**17)),
}


def random_type(dice: random.Random, depth: int = 0) -> Any:
    kind = dice.randrange(7) if 0 < depth < 4 else 6 if depth else 0
    if kind == 0:
        return pa.struct({f"f{n}": random_type(dice, depth + 1) for n in range(dice.randint(1, 3) if depth else 8)})
    if kind < 3:
        return (
            pa.list_(random_type(dice, depth + 1)) if kind == 1 else pa.map_(pa.string(), random_type(dice, depth + 1))
        )
    return dice.choice(list(SCALARS))


def random_value(dice: random.Random, of: Any, *, is_nullable: bool = True) -> Any:
    """The items of lists and maps are never null, because Protobuf cannot hold that."""
    if is_nullable and dice.random() < 0.2:
        return None
    if pa.types.is_map(of):
        return [(key, random_value(dice, of.item_type, is_nullable=False)) for key in "a"[: dice.randrange(2)]]
    if pa.types.is_list(of):
        return [random_value(dice, of.value_type, is_nullable=False) for _ in range(dice.randrange(3))]
    return {each.name: random_value(dice, each.type) for each in of} if pa.types.is_struct(of) else SCALARS[of](dice)


def rows(topic: str, *names: str, **options: Any) -> list[dict[str, Any]]:
    return list(pa.table(scan(topic, **options)).select(names).to_pylist())


@pytest.fixture(params=["sdk", "kafka"])
def way(request: pytest.FixtureRequest, klamm: Kit) -> dict[str, Any]:
    kafka = {"kafka": {"bootstrap.servers": klamm.bootstrap_servers}, "registry_url": klamm.registry_url}
    return kafka if request.param == "kafka" else {}


@pytest.mark.parametrize("seeds", [range(1), range(1, 5)], ids=str)
def test_a_scan_gives_a_generated_frame_back(klamm: Kit, seeds: range) -> None:
    for seed in seeds:
        dice = random.Random(seed)
        of = random_type(dice)
        frame = pa.table(
            pa.RecordBatch.from_struct_array(
                pa.array([random_value(dice, of, is_nullable=False) for _ in range(40)], of)
            )
        )
        for form in FORMATS:
            topic = klamm.topic(f"{form}-{seed}").name
            assert write(topic, frame, format=form) == 40
            assert rows(topic, *of.names) == frame.to_pylist(), topic


def test_confluents_deserializers_read_keys_and_values(klamm: Kit, request: pytest.FixtureRequest) -> None:
    from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf
    from confluent_kafka.serialization import MessageField, SerializationContext
    from google.protobuf.json_format import MessageToDict
    from google.protobuf.message_factory import GetMessageClass
    from klamm.schemas.protobuf.files import load
    from klamm.schemas.schema import Schema, SchemaType

    registry = SchemaRegistryClient({"url": klamm.registry_url})
    request.addfinalizer(registry.close)

    def read(form: str, part: Any, data: bytes | None) -> Any:
        text, context = (
            registry.get_latest_version(f"{form}-{part}").schema.schema_str,
            SerializationContext(form, part),
        )
        assert text is not None
        if form == "avro":
            return avro.AvroDeserializer(registry)(data, context)
        if form == "json":
            return json_schema.JSONDeserializer(text, schema_registry_client=registry)(data, context)
        loaded = load(Schema(SchemaType.PROTOBUF, text), for_records=True)
        message = GetMessageClass(loaded.pool.FindMessageTypeByName(loaded.file.message_type[0].name))
        return MessageToDict(protobuf.ProtobufDeserializer(message)(data, context))  # type: ignore[arg-type]

    frame = pa.table({"customer": ["ann"], "price": [2.5], "address": [{"city": "Lyon"}]})
    for form in FORMATS:
        topic = klamm.topic(form)
        write(form, frame, key=["customer"], format=form)
        [written] = topic.records()
        assert read(form, MessageField.KEY.value, written.key) == {"customer": "ann"}
        assert [read(form, MessageField.VALUE.value, written.value)] == frame.to_pylist()


def test_a_key_is_text_and_chooses_javas_partition_and_values_are_json_without_a_registry(
    klamm: Kit, way: dict[str, Any]
) -> None:
    topic = klamm.topic("orders", 5)
    write("orders", pa.table({"id": range(20)}), key="id", **way | {"registry_url": ""})
    found = {each.key: (each.partition, each.json) for each in topic.records()}
    assert found == {b"%d" % n: (partition_for_key(b"%d" % n, 5), {"id": n}) for n in range(20)}


def test_a_scanned_frame_keeps_keys_headers_times_and_tombstones(klamm: Kit, way: dict[str, Any]) -> None:
    import pandas as pd
    import polars as pl

    source = {"name": "source", "value": b"till"}
    own = {
        "_key": [b"a", None, b"\xff"],
        "_timestamp": [NOON - timedelta(days=3650)] * 3,
        "_deleted": [False, True, False],
    }
    stale = {"name": "__value_schema_id", "value": b"\x01" + bytes(16)}
    klamm.topic("orders", settings={"retention.ms": -1})
    write("orders", pl.DataFrame(ORDERS.to_pydict() | own | {"_headers": [[source, stale], [], None]}), **way)
    names = [*ORDERS.column_names, *own, "_headers"]
    expected = ORDERS.to_pydict() | own | {"_headers": [[source], [], []]}
    expected |= {"customer": ["ann", None, "ann"], "count": [2, None, None]}
    assert rows("orders", *names) == pa.table(expected).to_pylist()
    frames = {"a": scan("orders"), "b": pl.DataFrame(scan("orders")), "c": pd.DataFrame.from_arrow(scan("orders"))}
    for name, frame in (frames | {"bytes": scan("orders", raw=True)}).items():
        write(klamm.topic(name, settings={"retention.ms": -1}).name, frame, **way)
        assert rows(name, *names) == rows("orders", *names), name


def test_only_a_named_index_of_pandas_is_written(klamm: Kit) -> None:
    import pandas as pd

    frame = pd.DataFrame({"id": [0, 1, 2], "count": [7, 9, 8]})
    write("named", frame.set_index("id")[:1], registry_url="")
    write("named", frame.set_index(["id", "count"], drop=False)[:1], registry_url="")
    write("unnamed", frame.iloc[[1, 2, 0]][:1].set_axis([7]), registry_url="")
    assert [each.json for each in klamm.topic("named").records()] == [{"id": 0, "count": 7}] * 2
    assert [each.json for each in klamm.topic("unnamed").records()] == [{"id": 1, "count": 9}]


def test_the_latest_schemas_of_the_subjects_are_used(klamm: Kit) -> None:
    registry = RegistryClient(RegistrySettings(url=klamm.registry_url))
    text = 'syntax = "proto3"; message Other {} message Order { string customer = 1; optional int32 count = 2; }'
    registry.request("POST", "/subjects/orders-value/versions", {"schemaType": "PROTOBUF", "schema": text})
    for subject in ("orders-key", "names-value"):
        registry.request("POST", f"/subjects/{subject}/versions", {"schema": json.dumps("string")})
    write("orders", ORDERS, key="customer", message="Order")
    assert rows("orders", "_key", "count") == ORDERS.rename_columns(["_key", "count"]).to_pylist()
    write("names", pa.table({"value": ["ann"]}))
    assert rows("names", "value") == [{"value": "ann"}]
    with pytest.raises(InvalidSchemaError, match="protobuf"):
        write("orders", ORDERS, format="avro")
    with pytest.raises(InvalidSchemaError, match="registry_url"):
        write("orders", ORDERS, format="avro", registry_url="")
    with pytest.raises(ValueError, match="no column 'id'"):
        write("orders", ORDERS, key="id")


def test_unknown_protobuf_fields_are_written_back_or_refused_and_get_into_no_schema(klamm: Kit) -> None:
    import pandas as pd
    import polars as pl

    registry = RegistryClient(RegistrySettings(url=klamm.registry_url))
    topic = klamm.topic("orders")
    write("orders", ORDERS[:1], key=["customer"], format="protobuf")
    clean = scan("orders")
    for form, frame in zip(FORMATS, (clean, pl.DataFrame(clean), pd.DataFrame.from_arrow(clean)), strict=True):
        write(form, frame, format=form)
        assert rows(form, "customer", "count") == ORDERS[:1].to_pylist()
        for part in ("key", "value"):
            assert "_unknown" not in registry.get(f"/subjects/{form}-{part}/versions/latest")["schema"]

    [known] = topic.records()
    assert known.key and known.value
    key = known.key + b"\x48\x01"
    value = known.value + b"\x48\x02"
    write("orders", pa.table({"_key": [None], "_value": [value]}))
    newer = scan("orders", offset="-1")
    write("protobuf", pl.DataFrame(newer))
    assert rows("protobuf", "count", "_unknown")[1] == {"count": 2, "_unknown": value[6:]}
    for form in ("avro", "json"):
        with pytest.raises(InvalidRecordError, match=r"value of row 0 .*_unknown"):
            write(form, newer)

    keyed = ORDERS[:1].append_column("_key", [[{"customer": "ann", "_unknown": key[6:]}]])
    write("orders", keyed)
    assert topic.records()[-1].key == key
    with pytest.raises(InvalidRecordError, match=r"key of row 0 .*_unknown"):
        write("avro", keyed)


def test_a_column_without_a_type_gets_into_a_new_schema_only_from_a_scan(klamm: Kit) -> None:
    frame = pa.table({"count": [1], "note": [None]})
    for form in FORMATS:
        for column in ([None], [[]], [{"city": None}]):
            with pytest.raises(InvalidSchemaError, match=r"note.* cast"):
                write("orders", frame.set_column(1, "note", [column]), format=form)
    write("orders", pa.table({"count": [0], "note": ["tea"]}))
    write("orders", frame)
    assert rows("orders", "note") == [{"note": "tea"}, {"note": None}]
    registry = RegistryClient(RegistrySettings(url=klamm.registry_url))
    registry.request("POST", "/subjects/nulls-value/versions", {"schema": record(count="long", note="null")})
    write("nulls", frame)
    write("copy", scan("nulls"))
    assert rows("copy", "count", "note") == frame.to_pylist()


@pytest.mark.klamm_allow_warnings("refused_records")
@pytest.mark.parametrize(("transactional_id", "kept"), [(None, 4), ("loader", 0)])
def test_a_row_of_a_stream_that_fails_is_named(
    klamm: Kit, way: dict[str, Any], monkeypatch: pytest.MonkeyPatch, transactional_id: str | None, kept: int
) -> None:
    monkeypatch.setattr(writing, "_ROWS_MAX", 4)
    topic, way = (
        klamm.topic("orders", settings={"max.message.bytes": 2000}),
        way | {"transactional_id": transactional_id},
    )
    write("orders", pa.table({"count": pa.array([0], pa.int32()), "note": [b""]}), **way)
    frame = pa.table({"count": [*range(6), 2**40, 2**41], "_deleted": [False] * 4 + [True] + [False] * 3})
    with pytest.raises(InvalidRecordError, match=r"row 6 .*count"):
        write("orders", frame.to_reader(), **way)
    assert len(topic.records()) == 1 + kept
    with pytest.raises(InvalidRecordError, match="row 1 "):
        write("orders", pa.table({"count": [1, None], "_error": [None, "no schema id"]}), **way)
    with pytest.raises(InvalidRecordError, match="row 1 has both fields and _value"):
        write("orders", pa.table({"count": [None, 1], "_value": [b"as it is", b"before the repair"]}), **way)
    with pytest.raises(Exception, match="Row 4 ") as raised:
        write("orders", pa.table({"note": [b""] * 4 + [random.Random(1).randbytes(5000)]}).to_reader(), **way)
    assert raised.type is MessageSizeTooLargeError
    assert len(topic.records()) == 1 + 2 * kept


def test_a_frame_in_memory_is_checked_before_its_first_record(
    klamm: Kit, way: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    import pandas as pd
    import polars as pl

    monkeypatch.setattr(writing, "_ROWS_MAX", 2)
    monkeypatch.setattr(writing, "_CHECKED_BYTES_MAX", 100)
    topic = klamm.topic("orders", settings={"max.message.bytes": 2000, "cleanup.policy": "compact"})
    now = datetime.now(UTC)
    good = {"count": 1, "note": b"", "_key": b"a", "_timestamp": now, "_headers": [{"name": "a", "value": b"b"}]}
    write("orders", pa.table({"count": pa.array([0], pa.int32()), "note": [b""], "_key": [b"first"]}), **way)
    faults = {
        "count": 2**31,
        "note": random.Random(1).randbytes(5000),
        "_key": None,
        "_timestamp": now + timedelta(days=1),
        "_headers": [{"name": None, "value": b"b"}],
    }
    for name, fault in faults.items():
        frame = pa.Table.from_pylist([good] * 4 + [good | {name: fault}])
        for form in (frame, pl.DataFrame(frame), pd.DataFrame.from_arrow(frame)) if name == "count" else (frame,):
            with pytest.raises((InvalidRecordError, KafkaError), match=r"[Rr]ow 4 "):
                write("orders", form, **way)
        assert len(topic.records()) == 1, name

    compressible = good | {"note": bytes(5000)}
    assert write("orders", pa.Table.from_pylist([good] * 4 + [compressible]), **way) == 5
    assert rows("orders", "note")[1:] == [{"note": b""}] * 4 + [{"note": bytes(5000)}]


@pytest.mark.parametrize(("good", "bad"), [(1, "n/a"), ("tea", 1), (1, 2**70), (1, object())])
def test_a_cell_of_pandas_that_does_not_fit_its_column_is_named(good: Any, bad: Any) -> None:
    import pandas as pd

    frame = pd.DataFrame({"id": range(9), "count": pd.Series([good] * 6 + [bad, good, bad], dtype=object)})
    with pytest.raises(InvalidRecordError, match=r"row 6 .*count"):
        write("orders", frame, bootstrap_servers="127.0.0.1:1")


def test_a_topic_that_does_not_exist_yet_has_limits_too(klamm: Kit, way: dict[str, Any]) -> None:
    frame = pa.table({"_value": [b"small", random.Random(1).randbytes(1_200_000)]})
    with pytest.raises(MessageSizeTooLargeError, match="Row 1 "):
        write("new", frame, **way)
    assert not klamm.topic("new").records()


def test_a_forgotten_registry_adds_no_json_to_a_topic_with_schemas(klamm: Kit, way: dict[str, Any]) -> None:
    frame, forgotten = pa.table({"count": [1]}), way | {"registry_url": ""}
    write("orders", frame, **way | {"registry_url": klamm.registry_url})
    with pytest.raises(InvalidSchemaError, match="registry_url"):
        write("orders", frame, **forgotten)
    assert write("orders", frame, format="json", **forgotten) == 1
    assert [write("new", frame, **forgotten) for _ in range(2)] == [1, 1]
    with pytest.raises(InvalidSchemaError, match="plain JSON"):
        write("new", frame, **way | {"registry_url": klamm.registry_url})
    assert len(klamm.topic("orders").records()) == len(klamm.topic("new").records()) == 2


def test_the_samples_of_the_page(klamm: Kit, tmp_path: Path) -> None:
    url = {"http://127.0.0.1:8081": klamm.registry_url}
    klamm.topic("orders")
    program = [
        sample("frames-first"),
        sample("frames-engines"),
        "assert len(in_pandas) == 3 and sorted(totals) == [('ann', 6), ('bob', 1)]",
        sample("frames-ranges"),
        "assert [pl.DataFrame(each).height for each in (last_hour, one_day, last_two, current)] == [3, 0, 2, 2]",
        sample("frames-write"),
        "assert pl.DataFrame(scan('totals'))['total'].sum() == pl.DataFrame(scan('orders-copy'))['count'].sum() == 7",
        sample("frames-kafka", url | {KAFKA_SERVERS: klamm.bootstrap_servers}),
        "assert payments.select(frame.columns).sort('item').equals(frame.sort('item'))",
        "assert orders.reader().read_pandas(types_mapper=pd.ArrowDtype)['count'].dtype == 'int64[pyarrow]'",
        sample("frames-csv"),
        "assert pd.DataFrame.from_arrow(scan('sales'))['order_date'].dt.day.tolist() == [30, 31]",
        sample("frames-connect", url | {SDK_SERVERS: klamm.grpc_bootstrap_servers}),
        "assert list(in_pandas) == frame.columns",
        sample("frames-split"),
    ]
    (tmp_path / "sales.csv").write_text("Order Date,Amount\n2026-01-30,\n2026-01-31,2.5\n")
    klamm.topic("sales")
    printed = run_python("\n".join(program), tmp_path)
    assert printed.startswith(sample("frames-first-output")) and printed.endswith("\n7\n")
    install, up = sample("frames-start").splitlines()  # the kit stands in for both
    assert "klamm[tables]" in install and "--registry " in run_shell(f"{up} --help", tmp_path)
    variables = sample("frames-variables", url | {SDK_SERVERS: klamm.grpc_bootstrap_servers})
    run_shell(variables + sample("frames-file"), tmp_path)
    assert (tmp_path / "orders.parquet").exists() and len((tmp_path / "current.csv").read_text().splitlines()) == 3
    write("orders", pa.table({"_value": [b"no order"]}))
    found: dict[str, Any] = {}
    exec("import polars as pl\nfrom klamm.tables import scan\n" + sample("frames-bad"), found)
    assert found["bad"].select("_offset", "_value").rows() == [(3, b"no order")]


@pytest.mark.parametrize("is_stream", [False, True], ids=["in memory", "a stream"])
def test_rows_that_retention_would_delete_at_once_are_refused(klamm: Kit, is_stream: bool) -> None:
    table = pa.table({"degrees": [1, 2], "_timestamp": pa.array([None, 1000], pa.timestamp("ms", "UTC"))})

    def write_to(topic: str) -> int:
        return write(topic, table.to_reader() if is_stream else table, registry_url="")

    with pytest.raises(InvalidTimestampError, match=r"readings --config retention\.ms=-1") as refused:
        write_to("readings")  # a test cluster has Kafka's week
    assert refused.value.__notes__ == ["Row 1 does not fit the topic.", "Rows written before that: 0."]
    assert klamm.topic("readings").records() == []
    assert write_to(klamm.topic("stamped", settings={"message.timestamp.type": "LogAppendTime"}).name) == 2
