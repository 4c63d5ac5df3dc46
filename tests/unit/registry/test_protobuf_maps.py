"""The indexes of a record name the same message in every form that the registry serves for its id."""

import base64
import hashlib
import re
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc
from harness.registry_api import RegistryApi
from harness.samples import sample
from klamm.schemas.protobuf import check, codec
from klamm.schemas.protobuf.wire import write_indexes
from klamm.schemas.schema import Import, Schema, SchemaType

pytestmark = pytest.mark.job("schemas")

HEAD = 'syntax = "proto3"; package shop; '
TAGS = "map<string, string> tags = 1;"
EVENTS = "message Paid { int64 paid = 1; } message Refunded { int64 refunded = 1; }"
ENTRY = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }"
MAP_FIRST = f"{HEAD} message Order {{ {TAGS} {EVENTS} }}"
MAP_LAST = f"{HEAD} message Order {{ {EVENTS} {TAGS} }}"
FROM_JAVA = f"{HEAD} message Order {{ repeated .shop.Order.TagsEntry tags = 1; {ENTRY} {EVENTS} }}"
WITH_UNKNOWN_OPTION = FROM_JAVA.replace("paid = 1", "paid = 1 [(rules) = { min: 1 }]")
COUNTED = {"Paid": 1, "Refunded": 2}
SKIPPED = {"Paid": 0, "Refunded": 1}


def descriptor_of(text: str) -> str:
    """Returns what confluent-kafka and a typed producer send for the classes of this text."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "order.proto").write_text(text)
        assert protoc.main(["protoc", f"-I{folder}", f"-o{folder}/set", "order.proto"]) == 0
        (file,) = FileDescriptorSet.FromString(Path(folder, "set").read_bytes()).file
    return base64.b64encode(file.SerializeToString()).decode()


@pytest.fixture
def api() -> Iterator[RegistryApi]:
    with RegistryApi() as started:
        yield started


def register(api: RegistryApi, text: str, query: str = "", subject: str = "a", **body: Any) -> Any:
    return api(f"POST /subjects/{subject}/versions?verbose=true&{query}", schema=text, schemaType="PROTOBUF", **body)


def served_indexes(api: RegistryApi, schema_id: int) -> dict[str, int]:
    """Returns the indexes of the events in Order, on which Java, confluent-kafka and Klamm's readers must agree."""
    text = api(f"GET /schemas/ids/{schema_id}")["schema"]
    serialized = api(f"GET /schemas/ids/{schema_id}?format=serialized")["schema"]
    in_text = re.findall(r"\bmessage (\w+)", text)[1:]
    in_descriptor = FileDescriptorProto.FromString(base64.b64decode(serialized)).message_type[0].nested_type
    indexes = {name: in_text.index(name) for name in ("Paid", "Refunded")}
    for name, index in indexes.items():
        assert in_descriptor[index].name == name
        for form in (text, serialized):
            record = write_indexes((0, index)) + b"\x08\x07"
            reader = codec(Schema(SchemaType.PROTOBUF, form), f"Order.{name}")
            assert reader.decode(record) == {name.lower(): "7"}
            assert reader.encode({name.lower(): 7}) == record
    return indexes


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        pytest.param(MAP_FIRST, SKIPPED, id="text"),
        pytest.param(descriptor_of(MAP_FIRST), COUNTED, id="descriptor"),
        pytest.param(FROM_JAVA, COUNTED, id="text of Java"),
        pytest.param(MAP_FIRST.replace("shop", "my-shop"), SKIPPED, id="repaired text"),
        pytest.param(WITH_UNKNOWN_OPTION, COUNTED, id="repaired text of Java"),
    ],
)
def test_all_forms_have_the_indexes_of_the_sender(api: RegistryApi, text: str, expected: dict[str, int]) -> None:
    registered = register(api, text)
    assert served_indexes(api, registered["id"]) == expected
    api("PUT /mode/copy", mode="IMPORT")
    for version, form in enumerate([registered["schema"], text], 1):  # as an export has it, and as another registry
        register(api, form, subject="copy", id=10 + version, version=version)
        assert served_indexes(api, 10 + version) == expected


@pytest.mark.parametrize("text", [FROM_JAVA, WITH_UNKNOWN_OPTION], ids=["valid", "repaired"])
def test_a_text_that_is_sent_with_normalize_does_not_count_entries(api: RegistryApi, text: str) -> None:
    counting = register(api, text)
    normalized = register(api, counting["schema"], "normalize=true")
    assert served_indexes(api, normalized["id"]) == SKIPPED
    for query, expected in (("", counting), ("normalize=true", normalized)):
        assert api(f"POST /subjects/a?{query}", schema=text, schemaType="PROTOBUF")["id"] == expected["id"]
    if text == FROM_JAVA:
        assert "map<string, string> tags" in normalized["schema"]


def test_a_descriptor_that_is_sent_with_normalize_keeps_its_indexes(api: RegistryApi) -> None:
    assert served_indexes(api, register(api, descriptor_of(MAP_FIRST), "normalize=true")["id"]) == COUNTED


def test_a_text_that_only_the_setting_normalizes_keeps_its_indexes(api: RegistryApi) -> None:
    api("PUT /config/a", normalize=True)
    assert served_indexes(api, register(api, FROM_JAVA)["id"]) == COUNTED


def test_two_forms_are_two_schemas_only_if_a_message_has_another_index(api: RegistryApi) -> None:
    java_with_map_last = FROM_JAVA.replace(f"{ENTRY} {EVENTS}", f"{EVENTS} {ENTRY}")
    skipping = [MAP_FIRST, MAP_LAST, descriptor_of(MAP_LAST), java_with_map_last]
    assert {register(api, text)["id"] for text in skipping} == {1}
    assert {register(api, text)["id"] for text in (FROM_JAVA, descriptor_of(MAP_FIRST))} == {2}


def test_the_order_of_two_maps_makes_no_other_schema(api: RegistryApi) -> None:
    notes = "map<int32, Paid> notes = 2;"
    for maps in (f"{TAGS} {notes}", f"{notes} {TAGS}"):
        assert register(api, descriptor_of(MAP_FIRST.replace(TAGS, maps)))["id"] == 1
    assert served_indexes(api, 1) == {"Paid": 2, "Refunded": 3}


@pytest.mark.parametrize(("stored", "wanted"), [(MAP_FIRST, FROM_JAVA), (FROM_JAVA, MAP_FIRST)], ids=["text", "Java"])
def test_a_failed_lookup_names_the_version_with_other_indexes(api: RegistryApi, stored: str, wanted: str) -> None:
    register(api, stored)
    for text, is_twin in ((wanted, True), (wanted.replace("int64 paid", "int32 paid"), False)):
        error = api.send("POST /subjects/a", json={"schema": text, "schemaType": "PROTOBUF"}).json()
        assert error["error_code"] == 40403
        assert ("Version 1" in error["message"] and "maps last" in error["message"]) == is_twin


@pytest.mark.parametrize("query", ["", "normalize=true"])
@pytest.mark.parametrize("text", [MAP_FIRST, descriptor_of(MAP_FIRST), FROM_JAVA], ids=["text", "descriptor", "Java"])
def test_a_message_after_a_map_is_a_hazard(api: RegistryApi, text: str, query: str) -> None:
    (warning,) = register(api, text, query)["warnings"]
    assert "shop.Order.Paid, shop.Order.Refunded" in warning and "Declare maps last" in warning
    api("PUT /config/b", strict=True)
    assert api.refusal(f"POST /subjects/b/versions?{query}", schema=text, schemaType="PROTOBUF") == 40901
    assert "warnings" not in register(api, MAP_LAST, query, subject="b")


def test_the_example_of_the_page_is_no_hazard(api: RegistryApi) -> None:
    assert "warnings" not in register(api, HEAD + sample("maps-last"))


def test_a_message_after_a_group_is_a_hazard(api: RegistryApi) -> None:
    group = "optional group Part = 1 {}"
    (warning,) = register(api, f"message Order {{ {group} message Paid {{}} }}")["warnings"]
    assert "(Order.Paid)" in warning and "Declare groups last" in warning
    assert "warnings" not in register(api, f"message Order {{ message Paid {{}} {group} }} message Z {{}}", subject="b")


def test_code_that_is_generated_from_a_served_text_has_its_indexes(api: RegistryApi) -> None:
    served = register(api, MAP_FIRST)["schema"]
    assert register(api, descriptor_of(served))["id"] == 1


@pytest.mark.parametrize("imported", [MAP_FIRST, descriptor_of(MAP_FIRST)], ids=["text", "descriptor"])
def test_a_referenced_file_keeps_its_indexes_and_its_maps(api: RegistryApi, imported: str) -> None:
    register(api, imported, subject="order")
    text = f'{HEAD} import "order.proto"; message Cart {{ map<int32, Order> orders = 1; {EVENTS} }}'
    schema_id = register(api, text, references=[{"name": "order.proto", "subject": "order", "version": 1}])["id"]
    value = {"orders": {"1": {"tags": {"a": "b"}}}}
    for form in ("", "serialized"):
        order, cart = (api(f"GET /schemas/ids/{each}?format={form}")["schema"] for each in (1, schema_id))
        reader = codec(Schema(SchemaType.PROTOBUF, cart, (Import("order.proto", order),)))
        assert reader.decode(reader.encode(value)) == value
        assert reader.decode(write_indexes((0, 1)) + b"\x08\x07") == {"refunded": "7"}


def test_the_index_of_an_entry_is_read_as_counted_without_entries() -> None:
    """As @confluentinc/schemaregistry counts."""
    assert codec(Schema(SchemaType.PROTOBUF, FROM_JAVA)).decode(write_indexes((0, 0)) + b"\x08\x07") == {"paid": "7"}


DEEP = """message Order {
    map<string, Paid> by_day = 3; message Paid { map<int32, Part> parts = 1; message Part { ? Paid whole = 1; } }
    map<int32, string> notes = 2 OPTIONS; message Refunded { ? Paid.Part part = 1; } map<bool, bool> flags = 1;
}"""


@pytest.mark.parametrize(
    ("head", "label", "options"),
    [
        ('syntax = "proto2";', "optional", ""),
        ('syntax = "proto3";', "", "[deprecated = true]"),
        ('edition = "2023";', "", "[features.utf8_validation = NONE]"),
        ('edition = "2024";', "", ""),
    ],
)
def test_maps_between_messages_at_several_depths(head: str, label: str, options: str) -> None:
    if "edition" in head and not hasattr(FileDescriptorProto(), "option_dependency"):
        pytest.skip("this version of protobuf is too old")
    text = head + DEEP.replace("?", label).replace("OPTIONS", options)
    of_text, of_descriptor = (check(Schema(SchemaType.PROTOBUF, form)) for form in (text, descriptor_of(text)))
    assert "map<string, Paid> by_day" in of_text.stored and " Paid.Part part" in of_text.stored
    value = {"notes": {"1": "a"}, "by_day": {"b": {"parts": {"2": {}}}}}
    for forms, part, refunded in ((of_text, (0, 0, 0), (0, 1)), (of_descriptor, (0, 1, 1), (0, 3))):
        for form in (forms.stored, forms.normalized):
            schema = Schema(SchemaType.PROTOBUF, form)
            assert codec(schema, "Order.Paid.Part").encode({}) == write_indexes(part)
            assert codec(schema, "Order.Refunded").encode({}) == write_indexes(refunded)
            assert codec(schema).decode(codec(schema).encode(value)) == value
            assert check(schema).normalized == forms.normalized
    if "features" not in options:
        assert of_descriptor.renumbered == of_text.normalized


@pytest.mark.parametrize("has_guid", [True, False], ids=["export with GUIDs", "export without"])
@pytest.mark.parametrize(
    ("text", "sent"),
    [(MAP_FIRST, MAP_LAST), (FROM_JAVA, descriptor_of(MAP_FIRST))],
    ids=["text", "written-out entry"],
)
def test_an_import_keeps_the_guid_that_records_have_in_their_headers(
    api: RegistryApi, text: str, sent: str, has_guid: bool
) -> None:
    """Confluent hashes its own layout, which has the maps first."""
    guid = str(uuid.UUID(bytes=hashlib.md5(text.encode()).digest()))
    api("PUT /mode/a", mode="IMPORT")
    register(api, text, id=7, version=1, **({"guid": guid} if has_guid else {}))
    api("DELETE /mode/a")
    assert api(f"GET /schemas/guids/{guid}")["schema"] == text
    for form in (text, sent):
        registered = register(api, form)
        assert (registered["id"], registered["guid"]) == (7, guid)
