"""The records that `klamm produce` makes of lines, with and without schemas."""

import base64
import json
from unittest.mock import Mock

import pytest
from klamm.cli.produce.encoding import Choice, Encoding
from klamm.cli.produce.formats import LineFormat, LineParser
from klamm.schemas import worker
from klamm.schemas.formats import format_of
from klamm.schemas.registry_client import RegistryError
from klamm.schemas.sandbox import Decoded, Encoded
from klamm.schemas.schema import InvalidRecordError
from klamm.schemas.wire_format import frame

pytestmark = pytest.mark.job("operations")

NO_CHOICES = dict.fromkeys(("key", "value"), Choice(None, None, None))
RECORDS = LineFormat(is_record=True)


class InlineSandbox:
    """The real formats, in this process."""

    def __init__(self):
        self.requests = 0

    def encode(self, jobs):
        self.requests += 1
        return [self._encode(job) for job in jobs]

    def _encode(self, job):
        try:
            return Encoded(base64.b64decode(worker._encode(self._codec(job), job.content)))
        except InvalidRecordError as error:
            return Encoded(problem=str(error))

    def decode(self, jobs):
        self.requests += 1
        return [Decoded(worker._decode(self._codec(job), job.content)[0]) for job in jobs]

    def _codec(self, job):
        return format_of(job.schema.type).codec(job.schema, "")


def registry(schema, schema_type="AVRO", part="value"):
    """Has one schema, with the id 7."""

    def get(path, **query):
        if f"t-{part}" not in path and not path.endswith("ids/7"):
            raise RegistryError("not found", 404, 40401)
        return {"id": 7, "version": 1, "schema": json.dumps(schema), "schemaType": schema_type}

    return Mock(get=get, find=Mock(return_value=None))


def records(form, *lines, client=None, sandbox=None, is_raw=False):
    encoding = Encoding(client, sandbox or InlineSandbox(), "t", NO_CHOICES, is_raw=is_raw)
    return iter(LineParser(form, encoding).records(list(lines)))


def copied(data, decoded, part="value"):
    fields = {"value": "x"} if part == "key" else {}
    return json.dumps(
        {**fields, f"{part}_base64": base64.b64encode(data).decode(), f"{part}_decoded": decoded}
    ).encode()


def test_an_empty_line_is_a_record_only_if_lines_have_no_structure():
    assert next(records(LineFormat(), b""))[1] == b""
    for form in (RECORDS, LineFormat(separator=b":"), LineFormat(key_field="id"), LineFormat(time_field="at")):
        assert list(records(form, b"")) == [None]
    assert list(records(LineFormat(), b"", client=registry("int"))) == [None]


def test_lines_that_arrive_together_are_encoded_together_up_to_a_bad_one():
    sandbox = InlineSandbox()
    results = records(LineFormat(), b"1", b"2", b"1", b"x", b"3", client=registry("int"), sandbox=sandbox)
    assert [next(results)[1] for _ in range(3)] == [frame(7, data) for data in (b"\2", b"\4", b"\2")]
    with pytest.raises(ValueError, match=r"^the value cannot be encoded with schema 7: it is not JSON"):
        next(results)
    assert sandbox.requests == 1


def test_the_lines_before_one_that_is_not_json_become_records():
    results = records(RECORDS, b'{"value": "a"}', b"{")
    assert next(results)[1] == b"a"
    with pytest.raises(ValueError, match="not JSON"):
        next(results)


def test_json_to_encode_keeps_its_digits():
    sandbox = Mock(encode=lambda jobs: [Encoded(job.content) for job in jobs])
    [record] = records(RECORDS, b'{"value": [90071992547409.93]}', client=registry("int"), sandbox=sandbox)
    assert record[1] == frame(7, b"[90071992547409.93]")


@pytest.mark.parametrize(
    ("form", "line"),
    [
        (LineFormat(key=b"12"), b"x"),
        (LineFormat(separator=b":"), b"12:x"),
        (LineFormat(separator=b":"), b'"12":x'),
        (LineFormat(key_field="id"), b'{"id": 12}'),
        (LineFormat(key_field="id"), b'{"id": "12"}'),
        (RECORDS, b'{"key": 12, "value": "x"}'),
        (RECORDS, b'{"key": "12", "value": null}'),
    ],
)
@pytest.mark.parametrize(("schema", "data"), [("string", b"\x0412"), ("long", b"\x18")])
def test_the_schema_of_a_key_decides_whether_digits_are_a_string(form, line, schema, data):
    assert next(records(form, line, client=registry(schema, part="key")))[0] == frame(7, data)


def test_a_key_that_fits_in_neither_way_is_refused():
    with pytest.raises(ValueError, match=r"the key cannot be encoded .* must be a long"):
        next(records(LineFormat(key=b"ann"), b"x", client=registry("long", part="key")))


@pytest.mark.parametrize("is_raw", [False, True])
@pytest.mark.parametrize("part", ["key", "value"])
def test_bytes_are_copied_only_if_they_decode_to_what_the_line_says(part, is_raw):
    data = frame(7, b'{"a": 1.0, "b": [1]}')
    lines = copied(data, {"b": [1], "a": 1}, part), copied(data, {"a": 1, "b": [True]}, part)
    results = records(RECORDS, *lines, client=registry({}, "JSON"), is_raw=is_raw)
    assert getattr(next(results), part) == data
    with pytest.raises(ValueError, match=f"something else.*--{part}-schema"):
        next(results)


@pytest.mark.parametrize(
    ("line", "client", "reason"),
    [
        (copied(frame(7, b"\2"), 1), None, "no registry is known"),
        (copied(frame(8, b"\2"), 1), registry("int"), "no schema 8"),
        (b'{"value": null, "value_decoded": 1}', registry("int"), "name no schema"),
    ],
)
def test_bytes_that_cannot_be_decoded_are_not_copied(line, client, reason):
    with pytest.raises(ValueError, match=f"{reason}.*--value-schema"):
        next(records(RECORDS, line, client=client))


@pytest.mark.parametrize(
    ("field", "key"), [("id", b"90071992547409.93"), ("user.name", "Müller".encode()), ("a.b", b'{"c":true}')]
)
def test_a_field_becomes_the_key_and_the_line_stays_the_value(field, key):
    line = rb'{"id":  90071992547409.93, "user": {"name": "M\u00fcller"}, "a.b": {"c": true}}'
    assert next(records(LineFormat(key_field=field), line))[:2] == (key, line)


@pytest.mark.parametrize(
    "time",
    [
        b"1769860800",
        b"1769860800000",
        b"1769860800.0004768",
        b"1769860800000476",
        b'"1769860800"',
        b'"2026-01-31T13:00:00+01:00"',
    ],
)
def test_a_field_becomes_the_timestamp(time):
    assert next(records(LineFormat(time_field="at"), b'{"at": %s}' % time))[3] == 1769860800000


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (b"[1]", "must be an object"),
        (b'{"at": 0}', "no field 'id'"),
        (b'{"id": null, "at": 0}', "'id' is null"),
        (b'{"id": 1, "at": 12345}', "'at'.*10 digits"),
        (b'{"id": 1, "at": true}', "'at'.*must be a time"),
        (b'{"id": 1, "at": -5}', "must be a time"),
        (b'{"id": 1, "at": "1969-07-20T20:17:00Z"}', "1970 or later"),
    ],
)
def test_a_field_that_cannot_be_used_is_explained(line, message):
    with pytest.raises(ValueError, match=message):
        next(records(LineFormat(key_field="id", time_field="at"), line))


def line_with(part, text, **fields):
    return json.dumps({"value": None, part: text, **fields}).encode()


@pytest.mark.parametrize("part", ["key", "value"])
def test_a_string_is_encoded_if_the_topic_has_a_schema_for_it(part):
    [record] = records(RECORDS, line_with(part, "ann"), client=registry("string", part=part))
    assert getattr(record, part) == frame(7, b"\x06ann")


@pytest.mark.parametrize("part", ["key", "value"])
def test_a_string_that_does_not_fit_the_schema_is_refused(part):
    with pytest.raises(ValueError, match=f"the {part} cannot be encoded .* must be a long.*--raw"):
        next(records(RECORDS, line_with(part, "ann"), client=registry("long", part=part)))


def test_json_inside_a_string_is_refused_with_the_spelling_that_works():
    client = registry({"type": "array", "items": "int"})
    with pytest.raises(ValueError, match="without quotes around it"):
        next(records(RECORDS, line_with("value", "[1]"), client=client))


@pytest.mark.parametrize("part", ["key", "value"])
def test_the_bytes_of_a_copy_are_not_encoded_again(part):
    framed = frame(7, b"\x06ann")
    lines = {
        line_with(part, "ann", offset=0): b"ann",
        line_with(part, framed.decode()): framed,
        line_with(part, "\x06ann", headers=[[f"__{part}_schema_id", "\1" * 17]]): b"\x06ann",
        json.dumps({"key" if part == "value" else "value": None, f"{part}_base64": "YW5u"}).encode(): b"ann",
    }
    copies = records(RECORDS, *lines, client=registry("string", part=part))
    assert [getattr(record, part) for record in copies] == list(lines.values())


def test_a_string_stays_text_without_a_schema_or_with_raw():
    line = b'{"key": "ann", "value": "paid"}'
    assert next(records(RECORDS, line, client=registry("string", part="key"))).value == b"paid"
    assert next(records(RECORDS, line, client=registry("string", part="key"), is_raw=True)).key == b"ann"
