"""Topics as DataFrames. docs/reference/tables.md quotes these rows."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks import loads
from benchmarks.row import Sample, Work

FORMATS: Final = {"bytes": "bytes", "json": "JSON", "avro": "Avro", "protobuf": "Protobuf"}


def scan(work: Work) -> Iterator[Sample]:
    """One program reads 100,000 orders with ten fields from three partitions into polars. The later ones have a second
    version of the schema. It does so with `scan`; in the usual way, with confluent-kafka and a call of its deserializer
    for each record; and with an expert's loop, which uses orjson, fastavro or the message class, stops the garbage
    collector and gives pyarrow the schema. Each way must find the same sums. The best of three runs counts."""
    return _measure(work, "scan", list(FORMATS), ("the usual way", "an expert's loop"))


def write(work: Work) -> Iterator[Sample]:
    """One program writes a polars frame of 100,000 orders with a key: with `write`, and in the usual way, with
    confluent-kafka and a call of its serializer for each row. The best of three runs counts."""
    return _measure(work, "write", list(FORMATS)[1:], ("the usual way",))


def _measure(work: Work, task: str, formats: list[str], others: tuple[str, ...]) -> Iterator[Sample]:
    figures = iter(loads.run(loads.program("frames", task, work.count(100_000), *formats, python=work.python)))
    for name in map(FORMATS.get, formats):
        yield Sample(f"{name}, {task}", ours := next(figures), "CPU µs")
        for other in others:
            yield Sample(f"{name}, {other}", theirs := next(figures), "CPU µs")
            yield Sample(f"{name}, {task} / {other}", ours / theirs, "times")
