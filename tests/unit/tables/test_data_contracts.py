"""Data contracts: Klamm applies no rule, so its writers refuse a subject that has some, and its readers warn."""

import asyncio
import logging
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from logging.handlers import BufferingHandler
from typing import Any

import pyarrow as pa
import pytest
from harness.klamm_command import run_klamm
from harness.registry_api import RegistryApi, record
from harness.serialization import canned_registry, raw_record, read, write
from klamm import tables
from klamm.cli.record_decoding import Decoding
from klamm.cli.terminal.output import client_errors
from klamm.client import KafkaConfigurationError
from klamm.client.produce.config import producer_config
from klamm.client.serialization import rule_watch
from klamm.console.records.contents import Contents
from klamm.proto.errors import SchemaRegistryUnavailableError
from klamm.registry.access import Action
from klamm.schemas import Registry, rules
from klamm.schemas.export import Export, export_registry
from klamm.schemas.importing import import_registry
from klamm.schemas.record_encoder import choose_schema
from klamm.schemas.registry_client import RegistryClient, RegistryError, RegistrySettings
from klamm.schemas.resolver import Resolver
from klamm.schemas.sandbox import BlockingSandbox
from klamm.schemas.schema import InvalidSchemaError, Schema, SchemaType
from klamm.schemas.wire_format import frame
from klamm.tables.decoding import Decoder

URL = "http://registry"
SETTINGS = RegistrySettings(url=URL)
SUBJECT = "orders-value"
V1 = record(mail="string")
V2 = record(mail="string", note=("string", ""))
FIRST_RECORD = raw_record(frame(1, b"\x06ann"), headers=[])

HIDE = {"name": "hide", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "ENCRYPT", "tags": ["PII"]}
CHECK = {"name": "check", "kind": "CONDITION", "mode": "WRITE", "type": "CEL", "expr": "message.mail != ''"}
UPGRADE = {"name": "cents", "kind": "TRANSFORM", "mode": "UPGRADE", "type": "JSONATA", "expr": "$"}
ENCRYPTS = {"domainRules": [HIDE]}


@dataclass
class Order:
    mail: str


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> Iterator[RegistryApi]:
    """A registry in this process, which gets the requests of every client."""

    def exchange(_client: RegistryClient, _url: str, method: str, path: str, content: bytes | None) -> Any:
        response = api.send(f"{method} {path}", content=content, headers={"content-type": "application/json"})
        return response.status_code, "", response.content

    monkeypatch.setattr(RegistryClient, "_exchange", exchange)
    with RegistryApi() as api:
        yield api


@pytest.fixture
def warnings() -> Iterator[list[logging.LogRecord]]:
    """What readers log, in a process in which none has warned yet."""
    rules._log_once.cache_clear()
    handler = BufferingHandler(capacity=100)
    rules.logger.addHandler(handler)
    yield handler.buffer
    rules.logger.removeHandler(handler)


def import_versions(api: RegistryApi, *rule_sets: Any) -> None:
    """Imports one version of the subject for each rule set. Its id is its number."""
    api(f"PUT /mode/{SUBJECT}", mode="IMPORT")
    for number, rule_set in enumerate(rule_sets, 1):
        api.register(SUBJECT, (V1, V2)[number - 1], id=number, version=number, ruleSet=rule_set)
    api(f"DELETE /mode/{SUBJECT}")


@pytest.mark.parametrize(
    ("rule_set", "stops_writers", "warns_readers"),
    [
        (None, False, False),
        ({"domainRules": [], "migrationRules": None}, False, False),
        (ENCRYPTS, True, True),
        ({"domainRules": [CHECK]}, True, False),
        ({"domainRules": [CHECK | {"mode": "READ"}]}, False, True),
        ({"domainRules": [CHECK | {"mode": None}]}, True, True),
        ({"domainRules": [HIDE | {"onFailure": "NONE"}]}, True, True),
        ({"domainRules": [HIDE | {"disabled": True}]}, False, False),
        ({"encodingRules": [HIDE | {"type": "ENCRYPT_PAYLOAD"}]}, True, True),
        ({"migrationRules": [UPGRADE]}, False, True),
        ({"migrationRules": [UPGRADE | {"mode": "UPDOWN"}]}, False, True),
        (ENCRYPTS | {"enableAt": "CLIENT"}, True, True),
        (ENCRYPTS | {"enableAt": "GATEWAY"}, False, False),
    ],
)
def test_the_rules_that_count_are_those_that_a_client_would_run(
    rule_set: Any, stops_writers: bool, warns_readers: bool
) -> None:
    schema = Schema(SchemaType.AVRO, V1, rules=rules.rules_in({"ruleSet": rule_set}))
    assert bool(rules.reader_warning(SUBJECT, schema.rules)) == warns_readers
    if stops_writers:
        with pytest.raises(InvalidSchemaError):
            rules.check_writable(SUBJECT, schema.rules)
    else:
        rules.check_writable(SUBJECT, schema.rules)


def test_a_hostile_rule_set_neither_fills_nor_controls_a_terminal() -> None:
    many = rules.rules_in({"ruleSet": {"domainRules": [HIDE | {"name": "\x1b[2J"}] * 1000}})
    warning = rules.reader_warning(SUBJECT, many)
    assert warning.isprintable()
    assert len(warning) < 1000


def test_a_malformed_rule_set_is_not_taken_for_none(monkeypatch: pytest.MonkeyPatch) -> None:
    response = {"id": 1, "version": 1, "schema": V1, "ruleSet": {"domainRules": ["hide"]}}
    monkeypatch.setattr(RegistryClient, "request", lambda *_, **__: response)
    with pytest.raises(RegistryError, match="as expected"):
        choose_schema(RegistryClient(SETTINGS), SUBJECT, None)


def write_table() -> None:
    tables.write("orders", pa.table({"mail": ["ann"]}), bootstrap_servers="127.0.0.1:1", registry_url=URL)


def write_in_console() -> None:
    async def main() -> None:
        contents = Contents(of_cluster=SETTINGS)
        try:
            await contents.encode("orders", "value", '{"mail": "ann"}')
        finally:
            await contents.close()

    asyncio.run(main())


def write_typed(schema: str | None) -> None:
    write(Order("ann"), value_type=Order, value_schema=schema, registry=Registry(URL))


WRITERS: dict[str, Callable[[], object]] = {
    "write": write_table,
    "console": write_in_console,
    "produce": lambda: choose_schema(RegistryClient(SETTINGS), SUBJECT, None),
    "produce with an older id": lambda: choose_schema(RegistryClient(SETTINGS), SUBJECT, "1"),
    "SDK with text": lambda: write("ann", value_type=str, registry=Registry(URL)),
    "SDK with bytes": lambda: write(b"ann", value_type=bytes, registry=Registry(URL)),
    "SDK with a derived schema": lambda: write_typed(None),
    "SDK with the latest schema": lambda: write_typed("latest"),
    "SDK with an older schema": lambda: write_typed(V1),
    "SDK with a new schema": lambda: write_typed(record(mail="string", count=("int", 0))),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_a_writer_refuses_the_subject_and_registers_nothing(api: RegistryApi, writer: str) -> None:
    import_versions(api, None, ENCRYPTS)
    with pytest.raises((InvalidSchemaError, KafkaConfigurationError), match=r"orders-value .* hide \(ENCRYPT\)"):
        WRITERS[writer]()
    assert api(f"GET /subjects/{SUBJECT}/versions") == [1, 2]


def test_an_older_version_with_rules_is_refused_too(api: RegistryApi) -> None:
    import_versions(api, ENCRYPTS, None)
    with pytest.raises(InvalidSchemaError, match=r"hide.*Use the latest version"):
        choose_schema(RegistryClient(SETTINGS), SUBJECT, "1")


def test_a_version_with_an_empty_rule_set_ends_the_contract(api: RegistryApi) -> None:
    import_versions(api, ENCRYPTS)
    api.register(SUBJECT, V1, ruleSet={})
    write_typed("latest")


def test_the_imported_spelling_finds_the_version_that_ended_the_contract(api: RegistryApi) -> None:
    spaced = V1.replace(",", ", ")
    import_contract(api, SUBJECT, spaced)
    schema_id, _ = api.register(SUBJECT, spaced, ruleSet={})
    assert api(f"POST /subjects/{SUBJECT}", schema=spaced)["id"] == schema_id
    assert api(f"POST /subjects/{SUBJECT}", schema=spaced, ruleSet=ENCRYPTS)["id"] == 1
    write_typed(spaced)


def import_contract(api: RegistryApi, subject: str, schema: str) -> None:
    api(f"PUT /mode/{subject}", mode="IMPORT")
    api.register(subject, schema, id=1, version=1, ruleSet=ENCRYPTS, metadata={"tags": {"Order.mail": ["PII"]}})
    api(f"DELETE /mode/{subject}")


class SubjectPermissions:
    """Allows some actions on every subject, and all on the registry as a whole."""

    def __init__(self) -> None:
        self.actions = set(Action)

    async def allowed(self, scope: Any, action: Action, subjects: Any) -> Any:
        return [subject for subject in subjects if subject is None or action in self.actions]


@pytest.mark.parametrize(
    ("subject", "body"),
    [
        pytest.param(SUBJECT, {"schema": V1, "ruleSet": {}}, id="no rules"),
        pytest.param(SUBJECT, {"schema": V1, "metadata": {}}, id="no tags"),
        pytest.param(SUBJECT, {"schema": record(address=("string", ""))}, id="renamed field"),
        pytest.param(f":.old:{SUBJECT}", {"schema": V1}, id="hides another context"),
    ],
)
def test_changing_a_contract_needs_the_permission_to_configure(subject: str, body: dict[str, Any]) -> None:
    permissions = SubjectPermissions()
    with RegistryApi(access=permissions) as api:
        import_contract(api, subject, V1)
        permissions.actions.remove(Action.CONFIGURE)
        assert api.register(subject, V1) == (1, 1)
        assert api.send(f"POST /subjects/{SUBJECT}/versions", json=body).status_code == 403
        permissions.actions.add(Action.CONFIGURE)
        api.register(SUBJECT, **body)


def test_a_text_key_is_refused_if_its_subject_has_rules(api: RegistryApi) -> None:
    import_contract(api, "orders-key", '"string"')
    with pytest.raises(KafkaConfigurationError, match="orders-key has rules"):
        write(b"", "ann", key_type=str, registry=Registry(URL))


@pytest.mark.parametrize("status", [403, 404])
def test_a_text_key_needs_neither_a_subject_nor_a_permission_on_it(status: int) -> None:
    with canned_registry(status, "{}") as url:
        assert write(b"", "ann", key_type=str, registry=Registry(url)).key == b"ann"


def test_an_outage_is_not_taken_for_a_subject_without_rules() -> None:
    with canned_registry(503, "{}") as url, pytest.raises(SchemaRegistryUnavailableError):
        write("ann", value_type=str, registry=Registry(url))


def test_rules_for_readers_neither_stop_a_writer_nor_make_it_warn(api: RegistryApi, warnings: list[Any]) -> None:
    import_versions(api, None, {"migrationRules": [UPGRADE]})
    write_typed("latest")
    assert not warnings


def test_readers_warn_once_for_all_versions_with_the_same_rules(api: RegistryApi, warnings: list[Any]) -> None:
    import_versions(api, ENCRYPTS, ENCRYPTS)
    for schema_id in (1, 2, 1):
        Resolver(RegistryClient(SETTINGS)).schema(schema_id, SUBJECT)
    [warning] = warnings
    assert "hide (ENCRYPT)" in warning.getMessage()


def test_a_scan_warns_of_the_migration_rule_of_a_later_version(api: RegistryApi, warnings: list[Any]) -> None:
    import_versions(api, None, {"migrationRules": [UPGRADE]})
    Decoder("orders", RegistryClient(SETTINGS))
    assert len(warnings) == 1


@pytest.mark.parametrize(
    ("rule_sets", "reader_schema"), [([ENCRYPTS], None), ([None, {"migrationRules": [UPGRADE]}], "latest")]
)
def test_a_typed_consumer_warns_and_reads(
    api: RegistryApi, warnings: list[Any], rule_sets: list[Any], reader_schema: str | None
) -> None:
    import_versions(api, *rule_sets)
    typed = read(FIRST_RECORD, value_type=Order, value_schema=reader_schema, registry=Registry(URL))
    assert typed.value == Order("ann")
    assert len(warnings) == 1


@pytest.mark.usefixtures("warnings")
def test_a_command_prints_the_warning(api: RegistryApi, capsys: pytest.CaptureFixture[str]) -> None:
    import_versions(api, ENCRYPTS)
    with client_errors(), client_errors(), BlockingSandbox() as sandbox:
        Decoding(RegistryClient(SETTINGS), sandbox).contents([FIRST_RECORD, FIRST_RECORD], "value")
    assert capsys.readouterr().err.count("hide (ENCRYPT)") == 1


async def test_the_console_has_a_warning_for_its_page(api: RegistryApi) -> None:
    await asyncio.to_thread(import_versions, api, ENCRYPTS)  # the registry runs an event loop of its own
    contents = Contents(of_cluster=SETTINGS)
    try:
        [shown] = await contents.show("orders", [FIRST_RECORD])
    finally:
        await contents.close()
    assert shown.value.data == {"mail": "ann"}
    assert "hide (ENCRYPT)" in shown.value.warning


def test_show_prints_the_rules_beside_the_schema(api: RegistryApi) -> None:
    import_versions(api, {"domainRules": [HIDE, CHECK | {"disabled": True}]})
    shown = run_klamm("schemas", "show", SUBJECT, "--registry-url", URL, is_known=True)
    assert shown.stderr.splitlines()[1:] == [
        "domain rule hide: ENCRYPT, mode WRITEREAD, tags PII",
        "domain rule check: CEL, mode WRITE, disabled: message.mail != ''",
    ]
    assert "hide" not in shown.stdout


def test_an_import_says_that_the_keys_stay_behind(api: RegistryApi) -> None:
    client = RegistryClient(SETTINGS)
    version = {"subject": SUBJECT, "version": 1, "id": 1, "deleted": False, "schema": V1, "ruleSet": ENCRYPTS}
    [note] = import_registry(client, Export([version])).notes
    assert SUBJECT in note
    assert "keys" in note
    assert export_registry(client).versions[0]["ruleSet"] == ENCRYPTS


class RunningProducer:
    """The serializer of a producer that has sent a record before its subject got a rule. The test sets its clock."""

    def __init__(self, api: RegistryApi, monkeypatch: pytest.MonkeyPatch, value: Any, *, is_async: bool) -> None:
        self.now_s = 0
        monkeypatch.setattr(rule_watch, "monotonic", lambda: self.now_s)
        self._value = value
        self._is_async = is_async
        self._serializer = producer_config({"value_type": type(value), "registry": Registry(URL)}).serializer
        self.send_at(0)
        api(f"PUT /mode/{SUBJECT}?force=true", mode="IMPORT")
        api.register(SUBJECT, V2, id=7, version=2, ruleSet=ENCRYPTS)

    def send_at(self, now_s: int) -> bytes | None:
        self.now_s = now_s
        try:
            if self._is_async:
                return asyncio.run(self._serializer.serialize_async("orders", None, self._value, None))[1]
            return self._serializer.serialize("orders", None, self._value, None)[1]
        finally:
            for thread in threading.enumerate():
                if thread.name == "klamm-rules":
                    thread.join()


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("value", [Order("ann"), "ann"])
@pytest.mark.parametrize("is_idle", [False, True])
def test_a_running_producer_notices_a_new_rule_within_a_minute(
    api: RegistryApi, monkeypatch: pytest.MonkeyPatch, value: Any, is_async: bool, is_idle: bool
) -> None:
    producer = RunningProducer(api, monkeypatch, value, is_async=is_async)
    if not is_idle:
        assert producer.send_at(10)
        assert producer.send_at(31)  # this record starts the request, and does not wait for it
    for now_s in (60, 200) if is_idle else (32, 200):
        with pytest.raises(KafkaConfigurationError, match=r"hide \(ENCRYPT\)"):
            producer.send_at(now_s)


def test_a_running_producer_goes_on_while_the_registry_is_away(
    api: RegistryApi, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    producer = RunningProducer(api, monkeypatch, Order("ann"), is_async=False)
    with monkeypatch.context() as outage:
        outage.setattr(RegistryClient, "_exchange", lambda *_: (503, "", b"{}"))
        assert producer.send_at(60) and producer.send_at(200)
    assert caplog.text.count("cannot check whether topic 'orders' has new rules") == 1
    producer.send_at(300)
    with pytest.raises(KafkaConfigurationError, match="ENCRYPT"):
        producer.send_at(301)
