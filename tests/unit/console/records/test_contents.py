"""What people see of records: decoded with the schemas of a registry, and never what is masked."""

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BytesIO
from pathlib import Path
from threading import Thread
from typing import Any, ClassVar

import fastavro
import pytest
from google.protobuf import descriptor_pb2, timestamp_pb2
from klamm.client import ConsumerRecord
from klamm.console.records.contents import Contents, ShownRecord
from klamm.console.records.masks import HIDDEN, Mask
from klamm.console.records.settings import ConsoleSettings
from klamm.console.registry_access import with_login
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX
from klamm.schemas.registry_client import RegistrySettings
from klamm.schemas.wire_format import frame

CUSTOMER = {"type": "record", "name": "Customer", "fields": [{"name": "email", "type": "string"}]}
GUID = "00010203-0405-0607-0809-0a0b0c0d0e0f"
CHAIN = {"type": "record", "name": "Chain", "fields": [{"name": "next", "type": ["null", "Chain"]}]}
ANY = {"type": "array", "items": "Customer"}


def descriptor(message: str, field: str, type_name: str = "") -> str:
    """A message with one field, a text or another message, as a registry gives it away."""
    file = descriptor_pb2.FileDescriptorProto(name="default", syntax="proto3")
    described = file.message_type.add(name=message).field.add(name=field, number=1, type=9, label=1)
    if type_name:
        described.type, described.type_name = 11, f".{type_name}"
        file.dependency.append(f"{type_name.lower()}.proto")
    return base64.b64encode(file.SerializeToString()).decode()


def basic(login: str) -> str:
    return f"Basic {base64.b64encode(login.encode()).decode()}"


class Handler(BaseHTTPRequestHandler):
    """A schema registry with schemas of all formats. It refuses the user eve."""

    asked: ClassVar[list[str]] = []
    logins: ClassVar[set[str | None]] = set()
    responses: ClassVar[dict[str, Any]] = {
        "/schemas/ids/1": {"schema": json.dumps(CUSTOMER)},
        "/schemas/ids/2": {
            "schema": json.dumps(ANY),
            "references": [{"name": "Customer", "subject": "a/b", "version": 3}],
        },
        "/subjects/a%2Fb/versions/3": {"id": 1, "schema": json.dumps(CUSTOMER)},
        f"/schemas/guids/{GUID}": {"schema": json.dumps(CUSTOMER)},
        "/schemas/ids/10": {"schema": '{"type": "array", "items": "null"}'},
        "/schemas/ids/11": {"schema": json.dumps(CHAIN)},
        "/schemas/ids/12": {"schemaType": "XML", "schema": ""},
        "/schemas/ids/13": {"schema": '{"type": "nonsense"}'},
        "/schemas/ids/8": {"schema": '{"type": "map", "values": "string"}'},
        "/schemas/ids/5": {"schemaType": "JSON", "schema": '{"type": "array"}'},
        "/schemas/ids/6": {
            "schemaType": "PROTOBUF",
            "schema": 'import "line.proto"; message Order { Line line = 1; }',
            "references": [{"name": "line.proto", "subject": "line", "version": 1}],
        },
        "/schemas/ids/6?format=serialized": {"schema": descriptor("Order", "line", "Line")},
        "/subjects/line/versions/1": {"schemaType": "PROTOBUF", "schema": "message Line { string article = 1; }"},
        "/subjects/line/versions/1?format=serialized": {"schema": descriptor("Line", "article")},
    }

    def do_GET(self) -> None:
        self.asked.append(self.path)
        self.logins.add(self.headers["Authorization"])
        path = self.path.partition("?")[0] + "?format=serialized" * ("format=serialized" in self.path)
        is_refused = self.headers["Authorization"] == basic("eve:2")
        found = {"message": "eve may not read it"} if is_refused else self.responses.get(path)
        self.send_response(403 if is_refused else 404 if found is None else 200)
        self.end_headers()
        self.wfile.write(json.dumps(found).encode())

    def log_message(self, *_: Any) -> None:
        """Says nothing."""


@pytest.fixture
def settings() -> Iterator[RegistrySettings]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        Handler.asked.clear()
        Handler.logins.clear()
        yield RegistrySettings(url=f"http://127.0.0.1:{server.server_port}/", user="console", password="secret")
        server.shutdown()


def record(value: bytes | None, key: bytes | None = None, **headers: bytes) -> ConsumerRecord:
    sizes = (len(key or b""), len(value or b""), 0)
    return ConsumerRecord("customers", 0, 0, 0, 0, 0, key, value, list(headers.items()), None, *sizes)


async def show(settings: ConsoleSettings, *records: ConsumerRecord) -> list[ShownRecord]:
    contents = Contents(settings)
    try:
        return await contents.show("customers", records)
    finally:
        await contents.close()


def framed(number: int, schema: Any, value: Any) -> bytes:
    """As the serializers of a registry write it."""
    data = BytesIO()
    fastavro.schemaless_writer(data, schema, value)
    return b"\0" + number.to_bytes(4) + data.getvalue()


async def test_keys_and_values_of_a_registry(settings: RegistrySettings) -> None:
    customer = framed(1, CUSTOMER, {"email": "a@b"})
    customers = framed(2, {"type": "array", "items": CUSTOMER}, [{"email": "c@d"}])
    found = await show(
        ConsoleSettings(settings),
        record(customers, customer),
        record(b"\0\0\0\0\x05[1]", b"plain"),
        record(b"\0\0\0\0\x09x"),
        record(b"\0\0\0\0\x01"),
        record(None),
        record(b"\0\0\0\0\x06\0\x0a\x06\x0a\x04lamp"),
        record(customer[5:], __value_schema_id=b"\1" + bytes(range(16))),
        record(b"\0\0\0\0\x05{}"),
    )
    first, second, unknown, short, deleted, order, by_guid, no_list = found
    assert first.key is not None and first.key.data == {"email": "a@b"} and first.key.schema == "schema 1"
    assert first.value is not None and first.value.data == [{"email": "c@d"}]
    assert second.value is not None and second.value.data == [1]
    assert second.key is not None and second.key.text == "plain"
    assert unknown.value is not None and unknown.value.problem == "the registry has no schema 9"
    assert unknown.value.text == "00 00 00 00 09 78"  # still shown
    assert short.value is not None and "Customer.email" in short.value.problem
    assert deleted.value is None
    assert order.value is not None and order.value.data == {"line": {"article": "lamp"}}
    assert by_guid.value is not None and by_guid.value.data == {"email": "a@b"}
    assert no_list.value is not None and no_list.value.problem and no_list.value.text == "{}"
    assert Handler.logins == {basic("console:secret")}
    # By the subject, the registry knows in which context to look.
    assert {"/schemas/ids/1?subject=customers-key", "/schemas/ids/1?subject=customers-value"} <= set(Handler.asked)
    assert first.key.link == "/schemas/ids/1?subject=customers-key"


async def test_bombs_and_unusable_schemas_harm_only_their_own_records(settings: RegistrySettings) -> None:
    billions = b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0"  # the length of a list of nothings
    bad = [frame(10, billions), frame(11, b"\x02" * 500_000), frame(5, b"[" * 500_000), frame(12, b""), frame(13, b"")]
    *found, good = await show(ConsoleSettings(settings), *map(record, [*bad, frame(1, b"\x08fine")]))
    assert all(each.value is not None and each.value.problem for each in found)
    assert good.value is not None and good.value.data == {"email": "fine"}


async def seen_by(contents: Contents, *logins: str) -> list[Any]:
    """What each user sees of the same record, in this order."""

    records = [record(framed(1, CUSTOMER, {"email": "a@b"}))]
    try:
        await contents.show("customers", records)  # as whoever has started the console
        Handler.logins.clear()
        users = [contents.for_user(*login.split(":")) for login in logins]
        return [(await each.show("customers", records))[0].value for each in users]
    finally:
        await contents.close()


async def test_no_visitor_gets_a_schema_that_was_read_with_another_login(settings: RegistrySettings) -> None:
    own = replace(settings, token="of the operator", has_cluster_users=True)
    ann, eve = await seen_by(Contents(of_cluster=own), "ann:1", "eve:2")
    assert ann.data == {"email": "a@b"}
    assert eve.problem == "eve may not read it" and "email" not in eve.text
    assert Handler.logins == {basic("ann:1"), basic("eve:2")}


async def test_a_registry_with_a_login_for_the_console_only_decodes_for_visitors(settings: RegistrySettings) -> None:
    contents = Contents(ConsoleSettings(settings))
    assert contents.for_user("ann", "1").registry is None
    [ann] = await seen_by(contents, "ann:1")
    assert ann.data == {"email": "a@b"} and not ann.link
    assert basic("ann:1") not in Handler.logins


@pytest.mark.parametrize(("line", "sent"), [("", None), ("cluster_users = true", basic("ann:1"))])
async def test_another_registry_gets_the_passwords_of_visitors_only_if_the_file_says_so(
    settings: RegistrySettings, tmp_path: Path, line: str, sent: str | None
) -> None:
    (tmp_path / "console.toml").write_text(f'[registry]\nurl = "{settings.url}"\n{line}')
    contents = Contents(ConsoleSettings.load(tmp_path / "console.toml"))
    visitor = contents.for_user("ann", "1")
    Handler.logins.clear()
    try:
        await visitor.show("customers", [record(framed(1, CUSTOMER, {"email": "a@b"}))])
    finally:
        await contents.close()
    assert Handler.logins == {sent}


def test_a_visitor_has_no_certificate_and_sends_no_password_in_the_clear() -> None:
    own = RegistrySettings(url="http://registry:8081", user="admin", password="secret", certificate_file="admin.pem")
    theirs = with_login(own, "ann", "1")
    assert (theirs.user, theirs.password, theirs.certificate_file) == ("", "", None)
    assert with_login(replace(own, url="https://registry:8081"), "ann", "1").password == "1"


async def test_protobuf_descriptors_in_a_file_decode_and_encode(tmp_path: Path) -> None:
    files = descriptor_pb2.FileDescriptorSet()
    timestamp_pb2.DESCRIPTOR.CopyToProto(files.file.add())
    shop = files.file.add(name="shop.proto", package="shop", syntax="proto3", dependency=[files.file[0].name])
    shop.message_type.add(name="Other")
    line = shop.message_type.add(name="Order").nested_type.add(name="Line")
    line.field.add(name="at", number=1, type=11, label=1, type_name=".google.protobuf.Timestamp")
    files.file.add(name="later.proto")
    (tmp_path / "shop.desc").write_bytes(files.SerializeToString())
    path = tmp_path / "console.toml"
    path.write_text('[[schemas]]\ntopics = "*"\nvalue = "shop.desc"\nvalue_message = "shop.Order.Line"')

    contents, text = Contents(ConsoleSettings.load(path)), '{"at": "1970-01-01T00:00:01Z"}'
    try:
        assert await contents.encode("customers", "value", text) == (b"\x0a\x02\x08\x01", "shop.desc")
        [found] = await contents.show("customers", [record(b"\x0a\x02\x08\x01")])
        assert found.value is not None and found.value.text == text
    finally:
        await contents.close()


async def test_what_is_masked_is_nowhere(settings: RegistrySettings) -> None:
    fields = frozenset(["email"])
    masks = (Mask("customers", value=fields, key=fields, headers=fields),)
    broken = framed(1, CUSTOMER, {"email": "a@b"})[:-1]
    found = await show(
        ConsoleSettings(settings, masks=masks),
        record(b'{"email": "a@b", "id": 1}', b'{"email": "a@b"}', email=b"a@b", by=b"test"),
        record(framed(1, CUSTOMER, {"email": "a@b"})),
        record(broken),
        record(b'{"email": "a@b"'),
        record(b"\0\0\0\0\x09a@b"),
        record(b"a@b"),
        record(b"\0\0\0\0\x08\x02\x06a@b\x7e"),  # the key of a map, and half of its value
    )
    assert "a@" not in str(found) and "61 40" not in str(found)
    first, second, *hidden = found
    assert first.value is not None and first.value.data == {"email": HIDDEN, "id": 1}
    assert first.headers == (("email", HIDDEN), ("by", "test"))
    assert "a@b" not in first.searched and '"id": 1' in first.searched
    assert second.value is not None and second.value.data == {"email": HIDDEN}
    assert all(each.value is not None and each.value.text == HIDDEN for each in hidden)


async def test_a_large_value_is_shortened_and_hidden_if_it_has_masks() -> None:
    large = record(b'{"email": "a@b", "x": "' + "€".encode() * (USUAL_BATCH_BYTES_MAX // 3) + b'"}')
    [plain] = await show(ConsoleSettings(), large)
    assert plain.value is not None and len(plain.value.text) < 100_000
    assert plain.value.text.endswith(f"€ ... (shortened from {len(large.value)} bytes)")
    [masked] = await show(ConsoleSettings(masks=(Mask("customers", value=frozenset(["email"])),)), large)
    assert masked.value is not None and masked.value.text == HIDDEN
