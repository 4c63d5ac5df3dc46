"""Generated versions and records, held against Python's two Avro libraries. Set `KLAMM_AVRO_PAIRS` for more."""

import functools
import json
from io import BytesIO
from typing import Any

import avro.compatibility
import avro.errors
import avro.io
import avro.schema
from harness.avro_schemas import Pair, by_fastavro, count, is_read_rightly, pairs
from klamm.schemas.avro import check, codec
from klamm.schemas.schema import Schema


@functools.cache
def some_pairs() -> list[Pair]:
    return list(pairs(count(300)))


def by_avro(data: bytes, writer: Schema, reader: Schema | None = None) -> Any:
    schemas = (avro.schema.parse(each.text) for each in (writer, reader or writer))
    return avro.io.DatumReader(*schemas).read(avro.io.BinaryDecoder(BytesIO(data)))


def suits_avro(pair: Pair) -> bool:
    """The package ignores aliases, and takes an empty namespace for the enclosing one."""
    try:
        for each in pair:
            avro.schema.parse(each.text)
    except avro.errors.SchemaParseException:  # it forgets a type that is defined in an array or a map in a union
        return False
    return not any(word in pair.reader.text + pair.writer.text for word in ('"aliases": ["', '"namespace": ""'))


def test_without_a_difference_fastavro_reads_the_data_rightly() -> None:
    safe = [pair for pair in some_pairs() if not pair.differences()]
    print(f"{len(safe)} of {len(some_pairs())} pairs have no difference")
    assert len(safe) > len(some_pairs()) / 10  # the generator must not make this test empty
    failed = set()
    for pair in safe:
        for data in pair.records():
            try:
                read = by_fastavro(data, pair.writer, pair.reader)
            except TypeError as error:  # a fault of fastavro 1.14, if only the reader's union has a record by its name
                assert "string indices" in str(error), pair
                failed.add(pair)
            else:
                assert is_read_rightly(by_fastavro(data, pair.writer), read), pair
    assert len(failed) <= len(safe) / 1000, failed


def test_without_a_difference_avro_never_misreads() -> None:
    """It refuses some of what the specification allows, such as an enum's default, or 0 as the default of a float."""
    refused = read = 0
    for pair in (pair for pair in some_pairs() if suits_avro(pair) and not pair.differences()):
        try:
            values = [(by_avro(data, pair.writer), by_avro(data, pair.writer, pair.reader)) for data in pair.records()]
        except avro.errors.SchemaResolutionException, avro.errors.InvalidDefaultException:
            refused += 1
        else:
            read += 1
            assert all(is_read_rightly(*each) for each in values), pair
    print(f"avro read {read} pairs, and refused {refused}")
    assert read > refused


def test_the_verdicts_are_those_of_avro() -> None:
    for pair in filter(suits_avro, some_pairs()):
        checker = avro.compatibility.ReaderWriterCompatibilityChecker()
        verdict = checker.get_compatibility(*(avro.schema.parse(each.text) for each in pair)).compatibility
        assert any(each.is_incompatible for each in pair.differences()) == (verdict.name == "incompatible"), pair


def test_the_json_of_a_record_gives_the_same_bytes() -> None:
    for pair in some_pairs():
        one = codec(pair.writer)
        for data in pair.records():
            assert one.encode(json.loads(json.dumps(one.decode(data), allow_nan=False))) == data, pair.writer


def test_the_stored_text_is_stored_as_it_is() -> None:
    for pair in some_pairs():
        forms = check(pair.writer)
        assert check(Schema(pair.writer.type, forms.stored)) == forms
