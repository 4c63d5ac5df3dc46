"""Pauses the delayed records of a source that is Klamm, whose brokers would otherwise write during a promotion.

The pause has no time limit. If it ended after a promotion that was killed between a topic and its ladder, the source
would move records to a topic that is no longer copied. Instead, the source reports paused records as a problem.
"""

import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from ..cluster.delay_topics import target_name
from ..proto.delays import PAUSED
from ..proto.errors import KafkaError, TopicAuthorizationFailedError
from ..proto.identifiers import TopicPartition
from .source import Source
from .verification import Snapshot

_LOOK_AGAIN_S: Final = 1.0
_LOOKS_MAX: Final = 10


@contextmanager
def delays_paused(source: Source, now: Snapshot, on_event: Callable[[str], None]) -> Iterator[None]:
    """Pauses the topics that have delayed records and are not promoted yet. Resumes them only if the block fails."""
    with_records = {target_name(name.topic) for name, bounds in now.delay_bounds.items() if bounds.start < bounds.end}
    topics = {pair.name: pair.source for pair in now.pairs if pair.source and not pair.is_promoted}
    paused = {name for name, topic in topics.items() if topic.settings.get(PAUSED) == "true"}  # by an earlier attempt
    try:
        for name in sorted(with_records.intersection(topics) - paused):
            paused.add(name)  # first, because a request that fails may still have been carried out
            try:
                source.patiently(partial(source.set_topic_setting, name, PAUSED, "true"))
            except TopicAuthorizationFailedError as error:
                paused.remove(name)
                on_event(f"The promotion fails if a delayed record of {name} moves now. To pause them, {error}.")
            else:
                on_event(f"Paused the delayed records of {name} at the source.")
        if paused:
            _wait_for_last_steps(source, now.delay_bounds)
        yield
    except BaseException:
        for name in sorted(paused):
            on_event(_resume(source, name))
        raise


def _wait_for_last_steps(source: Source, partitions: Collection[TopicPartition]) -> None:
    """Gives the movers time to finish what they have begun. The promotion notices if they need longer."""
    before = None
    for _ in range(_LOOKS_MAX):
        bounds = source.patiently(lambda: source.bounds(partitions))
        if bounds == before:
            return
        before = bounds
        time.sleep(_LOOK_AGAIN_S)


def _resume(source: Source, topic: str) -> str:
    """Ends a pause, and returns a sentence with the outcome."""
    try:
        source.patiently(lambda: source.set_topic_setting(topic, PAUSED, None))
    except KafkaError as error:
        return f"The delayed records of {topic} stay paused: {error}. Set {PAUSED}=false for it at the source."
    return f"Resumed the delayed records of {topic} at the source."
