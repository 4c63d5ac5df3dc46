"""Decompression of record batches within a memory limit, and recompression."""

import sys
import tracemalloc
from collections.abc import Iterator
from compression import zstd

import pytest
from harness.strange_batches import GOOD, LZ4_WITH_CHECKSUMS, batch
from klamm.proto.errors import CorruptRecordError, InvalidRecordError, UnsupportedCompressionTypeError
from klamm.proto.records.batch import COMPRESSION_NAMES, parse_header
from klamm.proto.records.codec import build_batch, compress, new_builder
from klamm.proto.records.compression import decompress, lz4_library, produced_records_of, records_of

LZ4_VARIANTS = ("lz4", "lz4-by-cramjam")
TEXT = b"".join(b"%d is not %d; " % (number, number + 1) for number in range(20_000))


@pytest.fixture(params=["gzip", "snappy", *LZ4_VARIANTS, "zstd"])
def codec(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    if request.param == "lz4-by-cramjam":
        monkeypatch.setitem(sys.modules, "lz4.frame", None)
        lz4_library.cache_clear()
        assert lz4_library() is None
    yield COMPRESSION_NAMES.index(request.param.removesuffix("-by-cramjam"))
    lz4_library.cache_clear()


def test_what_was_compressed_comes_back_up_to_the_bound(codec: int) -> None:
    data = compress(TEXT, codec)
    assert decompress(data, codec, 1 << 24) == TEXT
    assert decompress(data, codec, len(TEXT)) == TEXT
    for bound in (len(TEXT) - 1, 1_000, 1):
        with pytest.raises(InvalidRecordError, match=f"more than {bound} bytes uncompressed"):
            decompress(data, codec, bound)


@pytest.mark.hole("CVE-2023-34455")
@pytest.mark.job("slow")
def test_a_bomb_takes_no_more_memory_than_is_allowed(codec: int) -> None:
    bomb = compress(bytes(1 << 25), codec)
    tracemalloc.start()
    try:
        with pytest.raises(InvalidRecordError):
            decompress(bomb, codec, 1 << 20)
        assert tracemalloc.get_traced_memory()[1] < 1 << 23
    finally:
        tracemalloc.stop()


@pytest.mark.job("slow")
def test_large_records_are_not_held_twice(codec: int) -> None:
    records = b"".join(bytes([number]) * 130_001 for number in range(256))
    data = compress(records, codec)
    tracemalloc.start()
    try:
        assert decompress(data, codec, len(records)) == records
        assert tracemalloc.get_traced_memory()[1] < 1.5 * len(records)
    finally:
        tracemalloc.stop()


def test_bytes_that_are_not_of_the_codec_are_refused(codec: int) -> None:
    data = compress(TEXT, codec)
    for kept_bytes in (1, 3, 20, len(data) // 2, len(data) - 1):
        with pytest.raises((CorruptRecordError, InvalidRecordError)):
            decompress(data[:kept_bytes], codec, 1 << 24)
    for garbage in (b"\x00" * 50, b"\xff" * 50, b"hello, world"):
        with pytest.raises((CorruptRecordError, InvalidRecordError)):
            decompress(garbage, codec, 1 << 24)


def test_the_lz4_library_is_used_where_it_has_a_wheel() -> None:
    assert lz4_library() is not None or sys.version_info >= (3, 15)


@pytest.mark.parametrize("codec", LZ4_VARIANTS, indirect=True)
def test_only_the_first_lz4_frame_is_read(codec: int) -> None:
    for frame in (compress(GOOD, codec), LZ4_WITH_CHECKSUMS):
        for rest in (b"", b"\1\2\3", frame):
            assert decompress(frame + rest, codec, 1 << 20) == GOOD


@pytest.mark.parametrize("codec", LZ4_VARIANTS, indirect=True)
def test_an_lz4_frame_with_checksums_is_refused_wherever_it_is_truncated_or_changed(codec: int) -> None:
    for position in range(len(LZ4_WITH_CHECKSUMS)):
        changed = bytearray(LZ4_WITH_CHECKSUMS)
        changed[position] ^= 1
        for damaged in (LZ4_WITH_CHECKSUMS[:position], bytes(changed)):
            with pytest.raises(CorruptRecordError):
                decompress(damaged, codec, 1 << 20)


@pytest.mark.parametrize("codec", LZ4_VARIANTS, indirect=True)
def test_a_broker_accepts_the_lz4_frames_of_either_library(codec: int, monkeypatch: pytest.MonkeyPatch) -> None:
    produced = batch(compress(TEXT, codec), 1, now_ms=1_000, attributes=codec)
    monkeypatch.undo()
    lz4_library.cache_clear()
    assert produced_records_of(produced, parse_header(produced)) == TEXT


def test_plain_snappy_and_several_gzip_members_are_read() -> None:
    import cramjam

    assert decompress(bytes(cramjam.snappy.compress_raw(TEXT)), 2, 1 << 24) == TEXT
    assert decompress(compress(b"one", 1) + compress(b"two", 1), 1, 6) == b"onetwo"
    with pytest.raises(InvalidRecordError):
        decompress(compress(b"one", 1) + compress(b"two", 1), 1, 5)


def test_a_gzip_stream_of_very_many_members_is_refused() -> None:
    assert decompress(compress(b"x", 1) * 64, 1, 1 << 20) == b"x" * 64
    with pytest.raises(CorruptRecordError, match="more than 64 gzip members"):
        decompress(compress(b"", 1) * 50_000, 1, 1 << 20)


def test_an_unknown_codec_is_named() -> None:
    with pytest.raises(UnsupportedCompressionTypeError, match="compression 5"):
        decompress(b"x", 5, 10)


def test_records_of_a_batch() -> None:
    builder = new_builder(1 << 20)
    for index in range(50):
        builder.append(index, 1_000, b"key", b"a value that repeats", [])
    plain = bytes(build_batch(builder, 0))
    builder = new_builder(1 << 20)
    for index in range(50):
        builder.append(index, 1_000, b"key", b"a value that repeats", [])
    packed = bytes(build_batch(builder, 4))
    assert len(packed) < len(plain)
    assert records_of(packed, parse_header(packed)) == records_of(plain, parse_header(plain)) == plain[61:]


def test_thousands_of_zstd_frames_are_read_from_a_log_but_refused_from_a_producer():
    assert decompress(zstd.compress(b"one") + zstd.compress(b"") + zstd.compress(b"two"), 4, 6) == b"onetwo"
    stored = batch(zstd.compress(b"") * 1024 + zstd.compress(GOOD), 1, attributes=4)
    assert records_of(stored, parse_header(stored)) == GOOD
    with pytest.raises(InvalidRecordError, match="more than 1024 zstd frames"):
        produced_records_of(stored, parse_header(stored))


def test_a_zstd_frame_costs_no_copy_of_the_frames_after_it() -> None:
    """With such copies, a thousand small frames before a large one would take seconds."""
    padding = bytes(4_000_000)
    skippable = b"\x50\x2a\x4d\x18" + len(padding).to_bytes(4, "little") + padding
    data = zstd.compress(b"one") + zstd.compress(b"two") + skippable
    tracemalloc.start()
    try:
        assert decompress(data, 4, 6) == b"onetwo"
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < len(padding) / 10


def test_zstd_needs_at_least_one_frame() -> None:
    with pytest.raises(CorruptRecordError, match="not zstd"):
        decompress(b"", 4, 6)
