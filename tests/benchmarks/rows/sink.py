"""Whether the commits of `klamm sink` get more expensive as its table grows."""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks import loads
from benchmarks.row import Sample, Work


def commits(work: Work) -> Iterator[Sample]:
    """A sink makes 1,000 commits of 200 JSON records each to a table in a folder, with its upkeep. The processor time
    is that of its process, which also writes the records. The goal for the ratio is at most 1.5."""
    arguments = (work.klamm.sdk_servers, work.topic(), 10 * work.times(100))
    early, late = loads.run(loads.program("sink_commits", *arguments, python=work.python))
    yield Sample("a commit in the second tenth", 1000 * early, "ms")
    yield Sample("a commit in the last tenth", 1000 * late, "ms")
    yield Sample("ratio", late / early, "times")
