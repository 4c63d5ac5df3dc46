"""Klamm's decoder reads what kio's writer wrote, and refuses truncated or damaged bytes."""

import struct
import tracemalloc
from collections.abc import Sequence
from datetime import timedelta
from random import Random
from typing import Any

import pytest
from harness.kafka_client import encode
from harness.kafka_handlers import versions_of
from harness.kafka_messages import message_of, parts_of, with_arrays_of
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.broker.kafka import messages
from klamm.broker.kafka.decoder import LONG_ARRAY, decode
from klamm.broker.kafka.handlers.shared.fetch_request import read_request
from klamm.broker.kafka.table import APIS
from klamm.proto.kafka_types import ELEMENTS_MAX, WireError, WireReader, uvarint

API_NAMES = [api.name for api in APIS.values()]
VERSIONS = [(api.name, version) for api in APIS.values() for version in range(api.min_version, api.max_version + 1)]


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", API_NAMES)
def test_every_request_survives_the_wire(name: str) -> None:
    for version in versions_of(name):
        kind, random = messages.request_class(name, version), Random(version)
        for _ in range(4):
            request = message_of(kind, random)
            data = encode(request)
            assert decode(kind, bytearray(b"ab" + data + b"garbage"), 2) == (request, len(data))
        for part in parts_of(kind):
            for length in (LONG_ARRAY - 1, LONG_ARRAY, 3 * LONG_ARRAY):
                structure = with_arrays_of(length, part, random)
                data = encode(structure)
                assert decode(part, bytearray(b"ab" + data + b"garbage"), 2) == (structure, len(data))


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", API_NAMES)
def test_a_truncated_request_is_an_error(name: str) -> None:
    for version in versions_of(name):
        kind, random = messages.request_class(name, version), Random(version)
        data = encode(message_of(kind, random))
        places = range(len(data)) if len(data) < 500 else sorted(random.sample(range(len(data)), 100))
        for place in places:
            with pytest.raises(WireError):
                decode(kind, data[:place])


@pytest.mark.job("slow")
@settings(max_examples=300, deadline=None)
@given(
    st.sampled_from(VERSIONS),
    st.binary(max_size=60) | st.lists(st.sampled_from([0, 1, 2, 255, 127, 128]), max_size=40).map(bytes),
)
def test_any_bytes_are_a_message_or_an_error(api: tuple[str, int], data: bytes) -> None:
    try:
        _, size = decode(messages.request_class(*api), data)
    except WireError:
        return
    assert size <= len(data)


@pytest.mark.parametrize("count", [2**31 - 1, 2**30, 100, -2, -(2**31)])
def test_a_count_that_lies_allocates_nothing(count: int) -> None:
    with pytest.raises(WireError):
        decode(messages.request_class("metadata", 1), struct.pack(">i", count) + b"\0\1a")


@pytest.mark.parametrize("count", [b"\xff\xff\xff\xff\x0f", b"\xff\xff\xff\xff\x7f", b"\xff\xff\xff\xff\xff\x01"])
def test_a_compact_count_that_lies_allocates_nothing(count: bytes) -> None:
    """kio's own reader would end the process at such a count."""
    with pytest.raises(WireError):
        decode(messages.request_class("metadata", 12), count + b"\0" * 40)


def test_a_request_has_no_more_elements_than_memory_allows() -> None:
    count = ELEMENTS_MAX + 1
    with pytest.raises(WireError, match="elements"):
        decode(messages.request_class("metadata", 1), struct.pack(">i", count) + b"\0\0" * count)


def test_a_request_has_no_more_tagged_fields_than_elements() -> None:
    """A hundred megabytes of them would block a broker for minutes."""
    count = ELEMENTS_MAX + 1
    many = uvarint(count) + b"\x7f\0" * count
    with pytest.raises(WireError, match="elements"):
        WireReader(many, flexible=True).skip_tags()
    with pytest.raises(WireError, match="elements"):
        decode(messages.request_class("api_versions", 3), b"\x02a\x02b" + many)
    fetch = encode_fetch()[:-1] + many
    with pytest.raises(WireError, match="elements"):
        decode(messages.request_class("fetch", 12), fetch)
    with pytest.raises(WireError, match="elements"):
        read_request(bytearray(fetch), 0, 12)


def test_tagged_fields_are_skipped_or_read() -> None:
    kind = messages.request_class("api_versions", 3)
    unknown = b"\x02a\x02b" + b"\x02" + b"\x09\x03abc" + b"\x0a\x00"
    request, size = decode(kind, unknown)
    assert (request.client_software_name, size) == ("a", len(unknown))
    with pytest.raises(WireError):
        decode(kind, b"\x02a\x02b\x01\x09\x7fabc")
    with pytest.raises(WireError):  # the cluster id claims to be longer than its field
        decode(messages.request_class("fetch", 12), encode_fetch_with_cluster_id(b"\x05ab"))


def offsets_topic(count: int, tags: Sequence[bytes]) -> bytes:
    """A topic of ListOffsets 6 that claims `count` partitions, and has one for each of `tags`."""
    partitions = [struct.pack(">iiq", number, 7, -1) + tag for number, tag in enumerate(tags)]
    return b"\x02t" + uvarint(count + 1) + b"".join(partitions) + b"\0"


def decode_offsets_topic(data: bytes) -> tuple[Any, int]:
    return decode(messages.request_schema("list_offsets", 6).ListOffsetsTopic, data)


@pytest.mark.parametrize("tag", [b"\0", b"\x80\0", b"\x01\x09\x00", b"\x01\x09\x0e" + bytes(14)])
@pytest.mark.parametrize("place", [0, 3, LONG_ARRAY - 1])
def test_an_element_of_a_long_array_may_have_tagged_fields(place: int, tag: bytes) -> None:
    data = offsets_topic(LONG_ARRAY, [tag if number == place else b"\0" for number in range(LONG_ARRAY)])
    topic, size = decode_offsets_topic(data)
    rows = [(row.partition_index, row.current_leader_epoch, row.timestamp) for row in topic.partitions]
    assert rows == [(number, 7, -1) for number in range(LONG_ARRAY)]
    assert size == len(data)
    for end in range(len(data)):
        with pytest.raises(WireError):
            decode_offsets_topic(data[:end])


@pytest.mark.parametrize(
    ("claimed", "sent"), [(2**31, 10), (ELEMENTS_MAX, ELEMENTS_MAX // 10), (ELEMENTS_MAX + 1, ELEMENTS_MAX + 1)]
)
def test_a_long_array_is_refused_before_memory_is_taken_for_it(claimed: int, sent: int) -> None:
    decode_offsets_topic(offsets_topic(0, []))  # builds the decoder
    data = offsets_topic(claimed, [b"\0"] * sent)
    tracemalloc.start()
    try:
        with pytest.raises(WireError):
            decode_offsets_topic(data)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 100_000


def encode_fetch() -> bytes:
    return encode(
        messages.request_class("fetch", 12)(
            replica_id=-1,
            max_wait=timedelta(0),
            min_bytes=0,
            topics=(),
            forgotten_topics_data=(),
        )
    )


def encode_fetch_with_cluster_id(value: bytes) -> bytes:
    return encode_fetch()[:-1] + b"\x01\x00" + bytes([len(value)]) + value + b"\0" * 8


def test_integers_at_their_limits() -> None:
    cursor = WireReader(bytes([0x80, 0x7F]) + struct.pack(">hq", -(2**15), -(2**63)))
    assert [cursor.int8(), cursor.int8(), cursor.int16(), cursor.int64()] == [-128, 127, -(2**15), -(2**63)]
    with pytest.raises(WireError):
        cursor.int8()


@pytest.mark.parametrize("nullable", [False, True])
@pytest.mark.parametrize("flexible", [False, True])
def test_strings_are_no_longer_than_kafka_takes_them(flexible: bool, nullable: bool) -> None:
    def read(size: int) -> str | None:
        length = uvarint(size + 1) if flexible else struct.pack(">H", size)
        cursor = WireReader(length + b"x" * size, flexible=flexible)
        return cursor.nullable_string() if nullable else cursor.string()

    assert read(32_767) == "x" * 32_767
    with pytest.raises(WireError):
        read(32_768)
