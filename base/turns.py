"""Orders a list that will be truncated, so that many entries of one sort do not push out the others. Pure."""

from collections import defaultdict
from collections.abc import Iterable
from operator import attrgetter, itemgetter


def in_turns[T](entries: Iterable[T], field: str, *inner_fields: str) -> list[T]:
    """Returns the first entry for each value of `field`, then the second one for each value, and so on.

    Entries with the same value take turns by `inner_fields` in the same way, and otherwise keep their order.
    """
    value_of = attrgetter(field)
    lines: dict[object, list[T]] = defaultdict(list)
    for entry in entries:
        lines[value_of(entry)].append(entry)
    numbered: list[tuple[int, T]] = []
    for line in lines.values():
        numbered += enumerate(in_turns(line, *inner_fields) if inner_fields else line)
    return [entry for _, entry in sorted(numbered, key=itemgetter(0))]
