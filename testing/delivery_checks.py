"""Checks that compare what went into a program with what came out: nothing lost, doubled or out of order. Pure.

Both sides are lists of `Item`, so a topic and the rows of a database are checked alike.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, Final

_LINES_MAX: Final = 8
_SHOWN_CHARACTERS_MAX: Final = 80


class DeliveryError(AssertionError):
    """Results are lost, doubled, unexpected or out of order."""

    __module__ = "klamm.testing"  # shorter in reports

    def __init__(self, message: str, *kinds: str) -> None:
        """Creates the error.

        :param message: the text to report
        :param kinds: what is wrong with the results: any of "lost", "doubled", "unexpected" and "unordered"
        """
        super().__init__(message)
        self.kinds = frozenset(kinds)
        """What is wrong with the results: "lost", "doubled", "unexpected" or "unordered"."""


@dataclass(frozen=True, slots=True)
class Item:
    """A record or a row."""

    identity: Any
    """Equal for a source and its result."""
    partition: int | None = None
    offset: int | None = None
    group: Any = None
    """Only items of the same group have an order."""


@dataclass(frozen=True, slots=True)
class Side:
    """The sources or the results."""

    name: str
    """A plural such as "orders". Messages call a single item "order"."""
    items: Sequence[Item]

    @property
    def singular(self) -> str:
        """What one item is called."""
        if not self.name.isalpha() or not self.name.endswith("s") or self.name.endswith(("ss", "us", "ses", "hes")):
            return f"{self.name} record"
        return self.name[:-3] + "y" if self.name.endswith("ies") else self.name[:-1]

    @property
    def plural(self) -> str:
        """What several items are called."""
        return f"{self.singular}s" if self.singular.endswith(" record") else self.name

    def by_identity(self) -> dict[Hashable, list[Item]]:
        """Returns the items with each identity, in the order of their first appearance."""
        items: dict[Hashable, list[Item]] = {}
        for item in self.items:
            items.setdefault(_hashable(item.identity), []).append(item)
        return items


def check_counts(sources: Side, results: Side, *, may_repeat: bool) -> None:
    """Checks that the sources and the results match.

    :raises DeliveryError: a source has no result or, without `may_repeat`, several; or a result has no source
    """
    __tracebackhide__ = True
    _require_items(sources)
    wanted, delivered = sources.by_identity(), results.by_identity()
    if (count := len(wanted.get(None, ()))) > 1:
        raise DeliveryError(f"{count} {sources.plural} have the identity None and would count as one; check `source`")
    lost = [
        f"{_named(sources, same[0])} has no {results.singular}" for key, same in wanted.items() if key not in delivered
    ]
    doubled = [
        f"{_named(sources, same[0])} has {len(delivered[key])} {results.plural}{_places(delivered[key])}"
        for key, same in wanted.items()
        if not may_repeat and len(delivered.get(key, ())) > 1
    ]
    unexpected = [
        f"{_named(results, same[0])} has no {sources.singular}{_places(same)}"
        for key, same in delivered.items()
        if key not in wanted
    ]
    if lost or doubled or unexpected:
        kinds = {"lost": lost, "doubled": doubled, "unexpected": unexpected}
        totals = ", ".join(f"{len(lines)} {kind}" for kind, lines in kinds.items() if lines)
        share = _LINES_MAX // sum(1 for lines in kinds.values() if lines)
        shown = [line for lines in kinds.values() for line in lines[:share]]
        shown.append(f"{sources.plural}: {len(wanted)}, {results.plural}: {len(results.items)}; {totals}")
        raise DeliveryError("\n".join(shown), *(kind for kind, lines in kinds.items() if lines))


def check_order(sources: Side | None, results: Side) -> None:
    """Checks that results are in the order of their sources, or without sources that their identities rise.

    Kafka orders only the records of one partition, so only those are compared. A repeated result is not out of order.

    :raises DeliveryError: a result came too early, or there is nothing to compare
    """
    __tracebackhide__ = True
    _require_items(results)
    runs = _comparable_runs(sources, results)
    wrong = [
        f"{_named(results, later)} came after {_named(results, earlier)}"
        + ("" if later.group is None else f" for {_shown(later.group)}")
        + _places([earlier, later])
        for run in runs
        for (earlier_rank, earlier), (later_rank, later) in pairwise(run)
        if later_rank < earlier_rank
    ]
    if wrong:
        lines = [*wrong[:_LINES_MAX], f"{len(wrong)} of {len(results.items)} out of order"]
        raise DeliveryError("\n".join(lines), "unordered")
    if not runs:
        raise DeliveryError(f"none of the {results.plural} has a source; check `source` and `result`")
    if len(runs) > 1 and all(len(run) == 1 and run[0][1].group is not None for run in runs):
        raise DeliveryError(
            f"no two {results.plural} were compared, because `by` differs for all of them. "
            "`by` names what has an order of its own, such as a customer; `result` names what must be in order"
        )


def _comparable_runs(sources: Side | None, results: Side) -> list[list[tuple[Any, Item]]]:
    """Returns the lists of results that have an order, each result with the rank that it should have."""
    origins = {} if sources is None else sources.by_identity()
    ranks = {key: rank for rank, key in enumerate(origins)}
    runs: dict[Hashable, dict[Hashable, tuple[Any, Item]]] = {}
    for item in results.items:
        key = _hashable(item.identity)
        if sources is None or key in origins:
            rank, partition = (item.identity, None) if sources is None else (ranks[key], origins[key][0].partition)
            runs.setdefault((_hashable(item.group), partition, item.partition), {}).setdefault(key, (rank, item))
    return [list(run.values()) for run in runs.values()]


def _require_items(side: Side) -> None:
    __tracebackhide__ = True
    if not side.items:
        raise DeliveryError(f"there are no {side.plural}, so there is nothing to check")


def _hashable(value: Any) -> Hashable:
    """Lets JSON values and rows be identities. A list equals a tuple, since JSON has no tuples."""
    if isinstance(value, Mapping):
        return frozenset((key, _hashable(inner)) for key, inner in value.items())
    if isinstance(value, list | tuple):
        return tuple(map(_hashable, value))
    if isinstance(value, set):
        return frozenset(value)
    return value if isinstance(value, Hashable) else repr(value)


def _named(side: Side, item: Item) -> str:
    return f"{side.singular} {_shown(item.identity)}"


def _shown(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _SHOWN_CHARACTERS_MAX else f"{text[: _SHOWN_CHARACTERS_MAX - 3]}..."


def _places(items: Iterable[Item]) -> str:
    """Returns " (partition 0 at offsets 7, 8)", or nothing for rows."""
    offsets: dict[int, list[str]] = {}
    for item in items:
        if item.partition is not None:
            offsets.setdefault(item.partition, []).append(str(item.offset))
    places = []
    for partition, numbers in offsets.items():
        noun = "offsets" if len(numbers) > 1 else "offset"
        places.append(f"partition {partition} at {noun} {', '.join(numbers[:_LINES_MAX])}")
    return f" ({'; '.join(places)})" if places else ""
