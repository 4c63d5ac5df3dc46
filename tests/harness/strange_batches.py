"""Batches that some producer could send, and what Apache Kafka 4.4.0 answers to each.

`contract/test_beside_apache_kafka.py` asks a real Kafka, `unit/broker/kafka/handlers/test_strange_batches.py` Klamm.
"""

import gzip
import struct
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import cramjam
from aiokafka.codec import lz4_encode
from crc32c import crc32c
from klamm.proto.records.scan import write_varint

NONE, UNKNOWN, CORRUPT_MESSAGE, INVALID_TIMESTAMP, UNSUPPORTED_COMPRESSION, INVALID_RECORD = 0, -1, 2, 32, 76, 87
_DAY_MS: Final = 24 * 60 * 60 * 1000


def record(
    number: int = 0,
    *,
    time: int = 0,
    key: bytes | None = b"k",
    value: bytes | None = b"value",
    headers: Sequence[tuple[bytes | None, bytes | None]] = (),
    header_count: int | None = None,
    longer_by: int = 0,
) -> bytes:
    """One record. `time` is its timestamp delta, `number` its offset delta; the last two arguments make it lie."""
    body = b"\0" + write_varint(time) + write_varint(number) + _nullable(key) + _nullable(value)
    body += write_varint(len(headers) if header_count is None else header_count)
    for name, content in headers:
        body += _nullable(name) + _nullable(content)
    return write_varint(len(body) + longer_by) + body


def _nullable(data: bytes | None) -> bytes:
    return write_varint(-1) if data is None else write_varint(len(data)) + data


def batch(
    records: bytes,
    count: int,
    *,
    now_ms: int = 1_700_000_000_000,
    newest: int = 0,
    attributes: int = 0,
    last_offset_delta: int | None = None,
    producer: tuple[int, int, int] = (-1, -1, -1),
) -> bytes:
    """One batch. `newest` is the largest timestamp, in milliseconds after the base timestamp `now_ms`."""
    last = count - 1 if last_offset_delta is None else last_offset_delta
    signed = struct.pack(">hiqqqhii", attributes, last, now_ms, now_ms + newest, *producer, count) + records
    return struct.pack(">qiibI", 0, len(signed) + 9, 0, 2, crc32c(signed)) + signed


def xerial(*blocks: bytes) -> bytes:
    """The framing of the Java client's snappy."""
    packed = [bytes(cramjam.snappy.compress_raw(block)) for block in blocks]
    return b"\x82SNAPPY\0" + struct.pack(">ii", 1, 1) + b"".join(struct.pack(">i", len(one)) + one for one in packed)


@dataclass(frozen=True)
class Strange:
    """A batch and what Kafka answers: the error, and the records that it names."""

    records: bytes
    count: int = 2
    fields: Mapping[str, int] = field(default_factory=dict)
    topic: Mapping[str, str] = field(default_factory=dict)
    error: int = NONE
    wrong_records: tuple[int, ...] = ()
    klamm: int | None = None  # Klamm's answer, if it is another one
    producer: tuple[int, int, int] = (-1, -1, -1)
    base_ms: int | None = None  # the base timestamp, if it is not the current time

    @property
    def klamm_error(self) -> int:
        """What Klamm answers. Where Kafka only says that something went wrong, it says what."""
        if self.klamm is not None:
            return self.klamm
        return INVALID_RECORD if self.error == UNKNOWN else self.error

    def batch(self, now_ms: int) -> bytes:
        base_ms = now_ms if self.base_ms is None else self.base_ms
        return batch(self.records, self.count, now_ms=base_ms, producer=self.producer, **self.fields)


GOOD: Final = record(0) + record(1, time=1)
COMPACTED: Final = {"cleanup.policy": "compact"}
APPEND_TIME: Final = {"message.timestamp.type": "LogAppendTime"}
HOUR: Final = {"message.timestamp.before.max.ms": "3600000"}
ROWS: Final = b"".join(record(number, value=b"x" * 50) for number in range(200))
_LINKED: Final = bytes.fromhex("04224d184040c0") + struct.pack("<I", len(GOOD) | 1 << 31) + GOOD + bytes(4)
"""The library links blocks only if there are several."""
_LZ4: Final = bytes(lz4_encode(GOOD))
LZ4_WITH_CHECKSUMS: Final = bytes.fromhex(
    "04224d187c401a00000000000000b81a00008018000000026b0a76616c75650018000202026b0a76616c756500bfcf846200000000bfcf8462"
)
"""`GOOD` in a frame with its size and both kinds of checksum, which cramjam cannot write."""

STRANGE: Final[Mapping[str, Strange]] = {
    "nothing wrong": Strange(GOOD, fields={"newest": 1}),
    "no records": Strange(b"", 0, error=INVALID_RECORD),
    "a negative count": Strange(GOOD, -1, error=INVALID_RECORD),
    "more records than it says": Strange(GOOD, 1, error=INVALID_RECORD),
    "fewer records than it says": Strange(GOOD, 3, error=INVALID_RECORD),
    "another last offset delta": Strange(GOOD, fields={"last_offset_delta": 5}, error=INVALID_RECORD),
    "a negative last offset delta": Strange(GOOD, fields={"last_offset_delta": -1}, error=INVALID_RECORD),
    "bytes after the last record": Strange(GOOD + b"\0", error=INVALID_RECORD),
    "half a record": Strange(GOOD[:-2], error=INVALID_RECORD),
    "a record that says it is longer": Strange(record(0, longer_by=1) + record(1), error=INVALID_RECORD),
    "a record that says it is shorter": Strange(record(0, longer_by=-1) + record(1), error=INVALID_RECORD),
    "a negative record length": Strange(record(0, longer_by=-50) + record(1), error=INVALID_RECORD),
    "a length of eleven bytes": Strange(b"\x80" * 10 + b"\x01" + record(1), error=UNKNOWN),
    "headers": Strange(record(0, headers=[(b"name", b"content"), (b"", None)]) + record(1)),
    "a header without a key": Strange(record(0, headers=[(None, b"content")]) + record(1), error=INVALID_RECORD),
    "fewer headers than it says": Strange(record(0, header_count=3) + record(1), error=INVALID_RECORD),
    "a negative count of headers": Strange(record(0, header_count=-1) + record(1), error=INVALID_RECORD),
    "a header key that is not UTF-8": Strange(record(0, headers=[(b"\xff", b"")]) + record(1)),
    "offset deltas that stand still": Strange(record(0) + record(0)),
    "offset deltas that go back": Strange(record(1) + record(0)),
    "compressed offset deltas that stand still": Strange(
        gzip.compress(record(0) + record(0)), fields={"attributes": 1}, error=UNKNOWN
    ),
    "no key": Strange(record(0) + record(1, key=None)),
    "no key in a compacted topic": Strange(
        record(0) + record(1, key=None), topic=COMPACTED, error=INVALID_RECORD, wrong_records=(1,)
    ),
    "no key in a compressed batch": Strange(
        gzip.compress(record(0, key=None) + record(1, key=None)),
        fields={"attributes": 1},
        topic=COMPACTED,
        error=INVALID_RECORD,
        wrong_records=(0, 1),
    ),
    "a time too far ahead": Strange(
        record(0) + record(1, time=2 * _DAY_MS), fields={"newest": 0}, error=INVALID_TIMESTAMP, wrong_records=(1,)
    ),
    "a time too long ago": Strange(
        record(0, time=-_DAY_MS) + record(1), topic=HOUR, error=INVALID_TIMESTAMP, wrong_records=(0,)
    ),
    "no key and a wrong time": Strange(
        record(0, key=None) + record(1, time=-_DAY_MS),
        topic={**COMPACTED, **HOUR},
        error=INVALID_TIMESTAMP,
        wrong_records=(0, 1),
    ),
    "a wrong time where the broker's counts": Strange(record(0) + record(1, time=2 * _DAY_MS), topic=APPEND_TIME),
    "the broker's time from a producer": Strange(GOOD, fields={"attributes": 8}),
    "the broker's time from a producer, for a topic with it": Strange(
        GOOD, fields={"attributes": 8}, topic=APPEND_TIME, error=INVALID_TIMESTAMP, wrong_records=(0, 1)
    ),
    "a control batch": Strange(GOOD, fields={"attributes": 0x20}, error=INVALID_RECORD),
    "a producer without a sequence": Strange(GOOD, producer=(7, 0, -1), error=INVALID_RECORD),
    "gzip": Strange(gzip.compress(GOOD), fields={"attributes": 1}),
    "gzip in two members": Strange(gzip.compress(record(0)) + gzip.compress(record(1)), fields={"attributes": 1}),
    "gzip that is none": Strange(b"no gzip at all", fields={"attributes": 1}, error=UNKNOWN),
    "gzip that ends early": Strange(gzip.compress(GOOD)[:-9], fields={"attributes": 1}, error=UNKNOWN),
    "gzip with a wrong checksum": Strange(
        gzip.compress(GOOD)[:-8] + b"\0\0\0\0" + gzip.compress(GOOD)[-4:], fields={"attributes": 1}, error=UNKNOWN
    ),
    "zlib for gzip": Strange(zlib.compress(GOOD), fields={"attributes": 1}, error=UNKNOWN),
    "compressed records after the last": Strange(
        gzip.compress(GOOD), 1, fields={"attributes": 1}, error=INVALID_RECORD
    ),
    "fewer compressed records": Strange(gzip.compress(GOOD), 3, fields={"attributes": 1}, error=INVALID_RECORD),
    "snappy in Java's framing": Strange(xerial(GOOD), fields={"attributes": 2}),
    "snappy in two blocks": Strange(xerial(GOOD[:9], GOOD[9:]), fields={"attributes": 2}),
    "raw snappy": Strange(bytes(cramjam.snappy.compress_raw(GOOD)), fields={"attributes": 2}),
    "snappy in its own framing": Strange(bytes(cramjam.snappy.compress(GOOD)), fields={"attributes": 2}, error=UNKNOWN),
    "snappy that is none": Strange(b"no snappy at all", fields={"attributes": 2}, error=UNKNOWN),
    "lz4": Strange(_LZ4, fields={"attributes": 3}),
    "lz4 with linked blocks": Strange(_LINKED, fields={"attributes": 3}, error=UNKNOWN),
    "lz4 with a wrong header checksum": Strange(
        _LZ4[:6] + bytes((_LZ4[6] ^ 1,)) + _LZ4[7:], fields={"attributes": 3}, error=UNKNOWN
    ),
    "lz4 without its end mark": Strange(_LZ4[:-4], fields={"attributes": 3}, error=UNKNOWN),
    "lz4 with checksums": Strange(LZ4_WITH_CHECKSUMS, fields={"attributes": 3}),
    "zstd": Strange(bytes(cramjam.zstd.compress(GOOD)), fields={"attributes": 4}),
    "zstd that is none": Strange(b"no zstd at all", fields={"attributes": 4}, error=UNKNOWN),
    "zstd that ends early": Strange(
        bytes(cramjam.zstd.compress(ROWS))[:-5], 200, fields={"attributes": 4}, error=UNKNOWN
    ),
    "an unknown codec": Strange(GOOD, fields={"attributes": 5}, error=UNKNOWN, klamm=UNSUPPORTED_COMPRESSION),
    # Java's consumers skip these bytes, but Python's fail.
    "gzip with bytes behind it": Strange(
        gzip.compress(GOOD) + b"\1\2\3", fields={"attributes": 1}, klamm=INVALID_RECORD
    ),
    "zstd in two frames": Strange(
        bytes(cramjam.zstd.compress(record(0))) + bytes(cramjam.zstd.compress(record(1))), fields={"attributes": 4}
    ),
    "lz4 in two frames": Strange(
        bytes(lz4_encode(record(0))) + bytes(lz4_encode(record(1))),
        fields={"attributes": 3},
        error=INVALID_RECORD,
    ),
    "lz4 with bytes behind it": Strange(_LZ4 + b"\1\2\3", fields={"attributes": 3}),
    "snappy in Java's framing without blocks": Strange(xerial(), fields={"attributes": 2}, error=INVALID_RECORD),
    "records without a time": Strange(
        record(0, time=-1_700_000_000_001), topic=HOUR, count=1, base_ms=1_700_000_000_000
    ),
    "the delete horizon of compaction": Strange(GOOD, fields={"attributes": 0x40}, klamm=INVALID_RECORD),
    "unknown attributes of a batch": Strange(GOOD, fields={"attributes": 0x100}),
    # Consumers written in Python could not read these.
    "attributes of a record": Strange(GOOD[:1] + b"\xff" + GOOD[2:], klamm=INVALID_RECORD),
    "small attributes of a record": Strange(GOOD[:1] + b"\x7f" + GOOD[2:]),
    "a key of length -2": Strange(b"\x0c\0\0\0\3\0\0" + record(1), klamm=INVALID_RECORD),
    "a value of length -2": Strange(b"\x0c\0\0\0\0\3\0" + record(1), klamm=INVALID_RECORD),
    "a header of length -2": Strange(b"\x10\0\0\0\0\0\2\0\3" + record(1), klamm=INVALID_RECORD),
    "a length with a needless byte": Strange(b"\x0e\0\0\0\x80\0\0\0" + record(1)),
    "a time before 1970": Strange(record(0, time=-1_700_000_000_500), count=1, base_ms=1_700_000_000_000),
}
