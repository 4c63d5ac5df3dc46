"""`klamm schemas`, records with schemas, backups of them, and confluent-kafka's serializers in the SDK."""

import csv
import json
import re
from collections.abc import Iterator
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.schema_registry import (
    AsyncSchemaRegistryClient,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AsyncAvroDeserializer, AsyncAvroSerializer, AvroSerializer
from confluent_kafka.serialization import StringDeserializer, StringSerializer
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import WAIT_MS
from klamm.client import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    BadRecordError,
    ConfigResource,
    KafkaConfigurationError,
    Producer,
    TopicPartition,
)
from klamm.deploy.local import LocalCluster

ORDER = sample("schemas-order")
TEA = {"item": "tea", "count": 2}
MONEY = 'syntax = "proto3"; message Money { int64 cents = 1; }'
BILL = (
    'syntax = "proto3"; /* import "no.proto"; */ import "lib/money.proto"; message A {} message Bill { Money sum = 1; }'
)


class Shell:
    """Runs commands against one cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster

    def run(self, command: str, typed: str = "", code: int = 0) -> tuple[str, str]:
        names = {"KLAMM_BOOTSTRAP_SERVERS": self.cluster.bootstrap_servers, "KLAMM_REGISTRY_URL": self.url}
        done = run_klamm(*command.split(), answer=typed, environment=names, is_known=True)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout, done.stderr

    def __call__(self, command: str, typed: str = "", code: int = 0) -> str:
        return "".join(self.run(command, typed, code))

    @property
    def url(self) -> str:
        return self.cluster.registry_url

    def lines(self, command: str, code: int = 0) -> list[Any]:
        return [json.loads(line) for line in self.run(command, code=code)[0].splitlines()]

    def export(self) -> dict[str, Any]:
        return json.loads(self.run("schemas export")[0])

    def script(self, text: str) -> str:
        said = ""
        for line in text.splitlines():
            typed, _, command = line.rpartition("klamm ")
            command, _, file = command.partition(" > ")
            out, errors = self.run(command, typed.removeprefix("echo '").removesuffix("' | "))
            if file:
                Path(file).write_text(out)
            said += out + errors
        return said


def new_cluster() -> LocalCluster:
    config = {"log.cleaner.backoff.ms": "50"}
    return LocalCluster(1, 1, combined=True, registry=True, spare=False, broker_config=config)


@pytest.fixture(scope="module")
def shell() -> Iterator[Shell]:
    with new_cluster() as cluster:
        yield Shell(cluster)


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("lib").mkdir()
    texts = {
        "order.avsc": ORDER,
        "order-2.avsc": sample("schemas-order-2"),
        "lib/money.proto": MONEY,
        "bill.proto": BILL,
    }
    for name, text in texts.items():
        Path(name).write_text(text)


@pytest.mark.job("main-paths")
def test_the_samples_of_the_page(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "--registry " in shell(sample("schemas-up").removeprefix("klamm ") + "--help")  # the fixture starts one
    assert json.loads(shell.script(sample("schemas-first")).splitlines()[-1]) == TEA
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", shell.cluster.bootstrap_servers)
    with redirect_stdout(StringIO()) as printed:
        exec(sample("schemas-sdk", {"http://localhost:8081": shell.url}), {})
    assert printed.getvalue() == f"{TEA}\n"
    changed = shell.script(sample("schemas-change"))
    assert sample("schemas-diff") in changed and '+     {"name": "note"' in changed
    assert "It is already version 1" in shell("schemas register orders-value order.avsc")
    managed = shell.script(sample("schemas-manage"))
    assert (
        "strict=true" in managed and f"Soft-deleted version 1 of orders-value in the registry at {shell.url}" in managed
    )
    assert "Checked 2 records" in shell.script(sample("schemas-verify"))


def test_check_fails_for_problems_and_if_strict_for_warnings(shell: Shell) -> None:
    for unit in ("millis", "micros"):
        field = {"name": "at", "type": {"type": "long", "logicalType": f"timestamp-{unit}"}}
        Path(f"{unit}.avsc").write_text(json.dumps({"type": "record", "name": "Order", "fields": [field]}))
    assert "no versions yet" in shell("schemas check times millis.avsc")
    shell("schemas register times millis.avsc")
    for old in ("times", "--offline millis.avsc"):
        assert "Warning: Order.at" in shell(f"schemas check {old} micros.avsc")
        assert "--strict refuses" in shell(f"schemas check {old} micros.avsc --strict", code=1)
        assert "Incompatible: Order.item" in shell(f"schemas check {old} order.avsc", code=1)
    assert "Warning: Order.at" in shell("schemas register times micros.avsc")
    assert "Order.item" in shell("schemas register times order.avsc", code=1)


def test_a_mistyped_subject_gets_a_suggestion(shell: Shell) -> None:
    shell("schemas register parcels-value order.avsc")
    hint = "Did you mean 'parcels-value'?"
    for command in ("show parcels", "diff parcels", "delete parcels", "show parcel-value"):
        assert hint in shell(f"schemas {command}", code=1)
    for command in ("check parcel-value order.avsc", "config parcels", "mode parcels"):
        assert hint in shell.run(f"schemas {command}")[1]
    for command in ("config parcels-value", "config", "check parcels-key order.avsc", "config unrelated"):
        assert "Did you mean" not in shell(f"schemas {command}")


def test_a_proto_file_is_registered_with_its_imports_in_a_context(shell: Shell) -> None:
    registered = json.loads(shell.run("schemas register :.shop:bills-value bill.proto --json")[0])
    assert [each["subject"] for each in registered["imports"]] == [":.shop:lib/money.proto"]
    shell("produce bills --value-subject :.shop:bills-value --value-message Bill", '{"sum": {"cents": 5}}')
    [bill] = shell.lines("consume bills -o :end")
    assert int(bill["sum"]["cents"]) == 5
    Path("lib/money.proto").write_text(MONEY.replace("int64", "string"))
    assert "lib/money.proto: Money.cents" in shell("schemas check :.shop:bills-value bill.proto", code=1)
    Path("lib/money.proto").unlink()
    assert "--proto-path" in shell("schemas register other bill.proto", code=1)


def test_check_finds_no_type_in_a_file_that_register_would_not_refer_to(shell: Shell) -> None:
    Path("lib/fee.proto").write_text('syntax = "proto3"; message Fee { Money sum = 1; }')
    Path("fees.proto").write_text('syntax = "proto3"; import "lib/money.proto"; import "lib/fee.proto"; message A {}')
    for command in ("check", "register"):
        assert '"Money" is not defined' in shell(f"schemas {command} :.fees:fees-value fees.proto", code=1)


def test_a_pydantic_model_is_a_json_schema(shell: Shell) -> None:
    Path("shop_models.py").write_text("import pydantic\nclass User(pydantic.BaseModel):\n    name: str\n")
    shell("schemas register users-value shop_models:User")
    assert "line 2: the value cannot be encoded" in shell("produce users", '{"name": "ann"}\n{"name": 1}', code=1)
    assert shell.lines("consume users -o :end") == [{"name": "ann"}]
    assert "cannot be loaded" in shell("schemas register users-value shop_models:Other", code=1)


def test_bad_records_are_shown_named_and_copied_exactly(shell: Shell) -> None:
    for topic in ("mixed", "copy", "again"):
        shell(f"topics create {topic} --partitions 1")
    shell("produce mixed --json --value-schema order.avsc", f'{json.dumps({"value": TEA})}\n{{"value": null}}')
    with SchemaRegistryClient({"url": shell.url}) as registry:
        serializer = AvroSerializer(registry, ORDER, conf={"schema.id.serializer": header_schema_id_serializer})
        with Producer(bootstrap_servers=shell.cluster.bootstrap_servers, value_serializer=serializer) as producer:
            producer.send("mixed", TEA, headers=[("__value_schema_id", b"old")])
    good = shell.lines("consume mixed -o :1 --json")[0]["value"]
    shell("produce mixed --raw", f"{good[:-1]}\nplain\n\0\0\1\1\1unknown")
    shown, reported = shell.run("consume mixed -o :end")
    assert len(shown.splitlines()) == 6 and "unknown" in shown and reported.count("cannot be decoded") == 2
    found = {each["offset"]: each["problem"] for each in shell.lines("schemas verify mixed --json", code=1)}
    assert list(found) == [3, 4, 5]
    assert "count" in found[3] and "no schema id" in found[4] and "no schema 65793" in found[5]
    lines = shell.run("consume mixed -o :end --json")[0]
    shell("schemas register copy-value order-2.avsc")
    shell("produce copy --json", lines)
    raw = shell.run("consume mixed -o :end --json --raw")[0]
    assert shell.run("consume copy -o :end --json --raw")[0] == raw.replace('"mixed"', '"copy"') != lines
    assert "line 4" in shell("produce again --json --value-schema order-2.avsc", lines, code=1)
    decoded = [each.get("value_decoded") for each in shell.lines("consume again -o :end --json")]
    assert decoded == [TEA | {"note": ""}, None, TEA | {"note": ""}]


def test_an_edit_of_the_decoded_value_is_refused_or_written(shell: Shell) -> None:
    shell("topics create edited --partitions 1")
    shell("produce edited --value-schema order.avsc", json.dumps(TEA))
    [record] = shell.lines("consume edited -o :end --json")
    record["value_decoded"]["count"] = 7
    two_lines = f"{json.dumps(record)}\n" * 2

    for options in ("--json", "--json --raw"):
        refusal = shell(f"produce edited {options}", two_lines, code=1)
        assert "line 1: " in refusal and "--value-schema" in refusal
    shell("produce edited --json --value-schema latest", two_lines)
    assert [order["count"] for order in shell.lines("consume edited -o :end")] == [2, 7, 7]


def test_keys_have_their_own_schema(shell: Shell) -> None:
    Path("name.avsc").write_text('"string"')
    shell("produce keyed -p 0 -k : --key-schema name.avsc", "ann:text\n12345:digits")
    assert shell("consume keyed -o :end -f %k=%s/%K,") == '"ann"=text/9,"12345"=digits/11,'


def test_a_search_and_a_queue_decode_records(shell: Shell) -> None:
    Path("name.avsc").write_text('"string"')
    shell("topics create found --partitions 2")
    for partition, key, count in ((0, "12345", 1), (1, "12345", 2), (1, "bob", 3)):
        line = f"{key}:{json.dumps(TEA | {'count': count})}"
        shell(f"produce found -p {partition} -k : --key-schema name.avsc --value-schema order.avsc", line)

    def counts(options: str) -> list[int]:
        return sorted(order["count"] for order in shell.lines(f"consume found {options}"))

    assert counts("--key 12345") == [1, 2]
    assert counts("--latest --where count<3") == [2]
    shell("consume found --where count>1 --output found.csv")
    assert sorted(row["count"] for row in csv.DictReader(Path("found.csv").read_text().splitlines())) == ["2", "3"]
    with Admin(bootstrap_servers=shell.cluster.bootstrap_servers) as admin:
        admin.alter_share_group_offsets("finders", {TopicPartition("found", 0): 0})
    assert counts("--share finders -n 1") == [1]


async def test_async_serializers_lose_no_record_around_a_bad_one(shell: Shell) -> None:
    shell("topics create async --partitions 1")
    order = TEA | {"item": "coffee"}  # confluent-kafka cannot read up to 5 bytes, even with the GUID in a header
    servers, partition = shell.cluster.bootstrap_servers, TopicPartition("async", 0)

    async with AsyncSchemaRegistryClient({"url": shell.url}) as registry:
        conf = {"schema.id.serializer": header_schema_id_serializer}
        writing = {
            "key_serializer": StringSerializer(),
            "value_serializer": await AsyncAvroSerializer(registry, ORDER, conf=conf),
        }
        reading = {
            "key_deserializer": StringDeserializer(),
            "value_deserializer": await AsyncAvroDeserializer(registry),
        }
        with pytest.raises(KafkaConfigurationError, match="AsyncProducer"):
            Producer(bootstrap_servers=servers, **writing)
        async with AsyncProducer(bootstrap_servers=servers, **writing) as producer:
            await producer.send_and_wait("async", order, "ann")
            shell("produce async --raw", "no schema")
            await producer.send_and_wait("async", order, "bob")
        async with AsyncConsumer(
            "async", bootstrap_servers=servers, auto_offset_reset="earliest", **reading
        ) as consumer:
            assert [(each.key, each.value) for each in (await consumer.poll(WAIT_MS))[partition]] == [("ann", order)]
            with pytest.raises(BadRecordError):
                await consumer.poll(WAIT_MS)
            assert await consumer.position(partition) == 1
            consumer.seek(partition, 2)
            assert (await consumer.getone()).key == "bob" and await consumer.position(partition) == 3


def give_history(shell: Shell, name: str) -> int:
    """Soft and hard deletes, settings, and a highest id whose schema is gone. Returns that id."""
    Path("gone.avsc").write_text(json.dumps({"type": "fixed", "name": name, "size": 1}))
    shell(f"schemas register {name}-value order.avsc")
    shell(f"schemas delete {name}-value")
    shell(f"produce {name} --value-schema order.avsc", json.dumps(TEA))
    shell(f"schemas register :.{name}:bill bill.proto")
    shell(f"schemas delete :.{name}:bill")
    shell(f"schemas delete :.{name}:lib/money.proto")
    shell(f"schemas config {name}-value --compatibility none")
    shell(f"schemas mode {name}-value --set readonly")
    highest = json.loads(shell.run("schemas register gone gone.avsc --json")[0])["id"]
    shell("schemas delete gone --permanent")
    return highest


def test_an_import_keeps_everything_and_overwrites_nothing(shell: Shell) -> None:
    highest = give_history(shell, "moved")
    with new_cluster() as cluster:
        other = Shell(cluster)
        shell.script(sample("schemas-move", {"http://localhost:8082": other.url}))
        assert other.export() == shell.export()
        assert "Imported 0 versions" in other("schemas import schemas.json")
        assert other.export() == shell.export()
        assert f"with id {highest + 1}." in other("schemas register new gone.avsc")
        before, changed = other.export(), shell.export()
        changed["versions"].append(
            {"subject": "x", "version": 1, "id": highest + 1, "schema": '"int"', "deleted": False}
        )
        assert "nothing was imported" in other("schemas import -", json.dumps(changed), code=1)
        assert other.export() == before
        shell("backup saved --topic moved")
        assert "--without-schemas" in other("restore saved", code=2)
        assert "1 record in 1 topic" in other("restore saved --without-schemas")


def test_an_import_knows_that_validation_is_on_by_default() -> None:
    def export(**config: object) -> str:
        return json.dumps({"format": "klamm-schemas-1", "configs": {"": config}})

    with new_cluster() as cluster:
        other = Shell(cluster)
        other("schemas import -", export(validateNewSchemas=False))
        assert "keeps its settings" in other("schemas import -", export(validateNewSchemas=True))
        assert other.export()["configs"][""]["validateNewSchemas"] is False


def test_a_backup_brings_schemas_back_after_compaction(shell: Shell) -> None:
    eager = {"segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    with Admin(bootstrap_servers=shell.cluster.bootstrap_servers) as admin:
        admin.alter_configs([ConfigResource("TOPIC", "_schemas", eager)])
    highest = give_history(shell, "saved")
    levels = iter(["full", "none"] * 1000)

    def has_gaps() -> bool:
        shell(f"schemas config gaps --compatibility {next(levels)}")  # only a new record closes a segment
        offsets = shell.lines(r"consume _schemas -o :end --raw -f %o\n")
        return len(offsets) <= offsets[-1]

    shell.cluster.wait_until(has_gaps)
    shell("backup saved --topic saved")
    shell("schemas config gaps --unset")
    assert "Restored 0 records" in shell("restore saved")  # the registry has moved on, which is no conflict
    with new_cluster() as cluster:
        other = Shell(cluster)
        copy = shell.run("consume _schemas -o :end --raw --json")[0]
        assert "klamm schemas export" in other("produce _schemas --json", copy, code=1)
        other("restore saved --topic saved")
        assert other.export() == shell.export()
        assert other.lines("consume saved -o :end") == [TEA]
        (new_id,) = re.findall(r"with id (\d+)", other("schemas register new gone.avsc"))
        assert int(new_id) > highest + 1_000_000  # past those that the backup may lack
        assert "Restored 0 records" in other("restore saved")
        cluster.stop_node("registry-1")
        other("topics delete _schemas")
        other("restore saved")
        cluster.start_node("registry-1")
        assert other.export() == shell.export()


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("exact.json", '{"enum": ["soft\u00adhyphen\u200b", "日本語\U000e0001"]}'),
        ("exact.proto", 'syntax = "proto2"; message Note { optional string text = 1 [default = "a\u200b"]; }'),
    ],
    ids=["json", "proto"],
)
def test_what_show_writes_registers_as_the_same_version(shell: Shell, file: str, text: str) -> None:
    Path(file).write_text(text, encoding="utf-8")
    shell(f"schemas register {file} {file}")
    Path(file).write_text(shell.run(f"schemas show {file}")[0], encoding="utf-8")
    assert "already version 1" in shell(f"schemas register {file} {file}")
    Path("shown.json").write_text(shell.run(f"schemas show {file} --json")[0])
    assert "jq -r .schema" in " ".join(shell("schemas register shown shown.json", code=1).split())
