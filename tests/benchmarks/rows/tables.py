"""Topics as DataFrames."""

from collections.abc import Iterator
from itertools import product
from typing import Final

from benchmarks import loads
from benchmarks.row import Sample, Work

FORMATS: Final = ("avro", "json")
SCAN: Final = "scan"
USUAL: Final = "the usual loop"
TUNED: Final = "a tuned loop"


def scan(work: Work) -> Iterator[Sample]:
    """One program reads 50,000 orders with ten fields from three partitions into polars. The later ones have a second
    version of the schema. It does so with `scan`; in the usual loop, with confluent-kafka and a call of its
    deserializer for each record; and in a tuned loop, which uses orjson or fastavro, stops the garbage collector and
    gives pyarrow the schema. Each way must find the same sums. The best of two runs counts."""
    costs = loads.run(loads.program("frames", work.count(50_000), *FORMATS, python=work.python))
    for (form, way), cost in zip(product(FORMATS, (SCAN, USUAL, TUNED)), costs, strict=True):
        yield Sample(f"{way}: {form}", cost, "CPU µs")
