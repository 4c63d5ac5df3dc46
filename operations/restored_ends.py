"""Tells an operator where restored topics end, and what to do about readers that had come further. Pure."""

from collections.abc import Mapping, Sequence
from typing import Final

from ..base.escaping import Lines

_STEPS: Final = """\
New records continue there, so they take the offsets of lost ones. To make sure that no reader skips them:
  1. Stop all consumers of these topics.
  2. Delete the local state of stream processors.
  3. Before the producers start, lower each checkpoint outside of Klamm (Spark, Flink) that is beyond these ends.
If a queue is missing, run `klamm queues setup` before its workers start. Start a missing group before the producers.
`klamm topics describe` shows the ends later."""


def ends_text(ends: Sequence[int]) -> str:
    """Formats the ends of a topic's partitions, for example as `0=100, 1=98`."""
    return ", ".join(f"{partition}={end}" for partition, end in enumerate(ends))


def ends_and_steps(ends_by_topic: Mapping[str, Sequence[int]]) -> str:
    """Returns the lines that a command prints if it may have lost the newest records of these topics."""
    topics = [f"  {name}: {ends_text(ends)}" for name, ends in sorted(ends_by_topic.items())]
    return Lines("\n".join(["The restored ends are (partition=offset):", *topics, _STEPS]))
