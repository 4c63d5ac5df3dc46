"""Keeps a record that fails its members from using up the attempts of others, without making them all crawl. Pure.

A failed record has a weight, and the records of a response weigh at most 1 together. A *suspect* is a record whose last
delivery ended without an acknowledgement: it may have crashed its member, or was only held with one that did. Suspects
also count for as long as a member holds them, because members fetch ahead. Responses with weighted records take turns
with those that have the others, so new records neither wait for them nor fail with them.

Kafka (KAFKA-17541) goes by the delivery count alone: it shrinks batches as the limit comes near, and delivers the last
attempt alone. With many attempts, one record would crash many members with its entire batch.
"""

from typing import Final

from .record_runs import Status

_WEIGHTS: Final = (1.0, 1 / 32, 1 / 128)
"""For the last attempt, and for the two before it."""
_FIRST_CRASH_WEIGHT_MAX: Final = 1 / 128
"""A first crash is rarely a record's fault. With more weight, records would wait beside a member's idle threads."""


def weight_of(delivery_count: int, limit: int) -> float:
    """Returns the least weight of a record that has failed this often."""
    later_attempts = max(limit - delivery_count - 1, 0)
    return _WEIGHTS[later_attempts] if delivery_count and later_attempts < len(_WEIGHTS) else 0.0


def weight_after_crash(status: Status, held: int) -> float:
    """Makes batches at most half as large as what the member held, and a quarter of the record's previous limit.

    After a first crash, up to 128 records stay together. `held` is 0 if the member has released the record, and so has
    not crashed.
    """
    if not held:
        return 0.0
    weight = max(4 / (1 << held.bit_length()), 4 * status.weight)
    return min(weight, 1.0 if status.is_suspect else _FIRST_CRASH_WEIGHT_MAX)


def load_of(held: Status, limit: int) -> float:
    """Returns what a held record weighs.

    During the last attempt of a suspect, a member has no room even for new records.
    """
    if not held.is_suspect:
        return 0.0
    return 2.0 if held.delivery_count >= limit else held.weight
