"""Typed events. docs/use/typed-events.md refers to this row."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks import loads
from benchmarks.row import Sample, Work

FORMATS: Final = {"json": "JSON Schema", "avro": "Avro"}


def beside_confluent(work: Work) -> Iterator[Sample]:
    """One program writes and reads 100,000 pydantic orders with six fields, with one broker and a schema registry. It
    does so with the SDK's `value_type`, and with confluent-kafka and its serializers, whose check against the JSON
    Schema is off. The time is the processor time of all threads of the client. The best of five runs counts."""
    figures = iter(loads.run(loads.program("typed_client", work.count(100_000), *FORMATS, python=work.python)))
    for name in FORMATS.values():
        for task in ("write", "read"):
            ours = next(figures)
            theirs = next(figures)
            yield Sample(f"{name}, {task}", ours, "CPU µs")
            yield Sample(f"{name}, {task}, confluent-kafka", theirs, "CPU µs")
            yield Sample(f"{name}, {task}, ratio", ours / theirs, "times")
