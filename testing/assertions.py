"""Turns the topics and lists that a test names into the two sides of a check (`delivery_checks.py`)."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, TypedDict, Unpack

from ..base.spelling import did_you_mean
from ..proto.identifiers import TopicPartition
from .delivery_checks import DeliveryError, Item, Side, check_counts, check_order
from .kit_client import KitClient
from .kit_core import KitCore
from .record import Record
from .topic import AsyncTopic, Topic, described
from .waiting import wait_for

type Items = str | Topic | AsyncTopic | Iterable[Any]
"""A topic or its name, or a list of anything, such as records or rows."""
type Reader = Callable[[Any], Any]


class Identities(TypedDict, total=False):
    """How a check matches sources with results."""

    source: Reader
    """Returns the identity of a source, such as an order's id. Default: a record's JSON or text; a row itself."""
    result: Reader
    """Returns the identity of the source that a result belongs to. The same default."""
    names: tuple[str, str]
    """What messages call sources and results, as in ("orders", "rows"). Default: the names of the topics."""


class Assertions:
    """The checks of `Kit`. They read each topic to its present end, and do not wait for the program."""

    core: KitCore

    def assert_exactly_once(self, sources: Items, results: Items, **identities: Unpack[Identities]) -> None:
        """Asserts that each source has one result, and each result a source.

            klamm.assert_exactly_once("orders", "invoices", source=id_of, result=order_of)

        Sources with the same identity count as one.

        :param sources: what went into the program: a topic, its name, or a list of anything, such as records or rows
        :param results: what came out of the program, in the same forms
        :param identities: how sources and results are matched. `source` is a function that returns the identity of a
            source, such as an order's id, and `result` one that returns the identity of a result's source. By default,
            a record's identity is its JSON or text, and any other item is its own. `names` is what messages call the
            two sides, such as `("orders", "rows")`.
        :raises DeliveryError: a result is lost, doubled or unexpected, as in "order 7 has 2 invoices"; or there are no
            sources, or the first records of their topic were deleted
        :raises TypeError: a side is neither a topic nor a list, or there is no such argument
        """
        __tracebackhide__ = True
        self._check_counts(*self._sides(sources, results, None, identities), may_repeat=False)

    def assert_at_least_once(self, sources: Items, results: Items, **identities: Unpack[Identities]) -> None:
        """Asserts the same as `assert_exactly_once`, except that a source may have several results.

        :param sources: what went into the program: a topic, its name, or a list of anything, such as records or rows
        :param results: what came out of the program, in the same forms
        :param identities: `source`, `result` and `names`, as in `Kit.assert_exactly_once`
        :raises DeliveryError: a result is lost or unexpected; or there are no sources, or the first records of their
            topic were deleted
        :raises TypeError: a side is neither a topic nor a list, or there is no such argument
        """
        __tracebackhide__ = True
        self._check_counts(*self._sides(sources, results, None, identities), may_repeat=True)

    def assert_in_order(
        self,
        sources: Items,
        results: Items | None = None,
        *,
        by: Reader | None = None,
        **identities: Unpack[Identities],
    ) -> None:
        """Asserts that the results are in the order of their sources.

        Records of different partitions are never compared, and a repeated result is compared only the first time. A
        missing result is not out of order, so also call `assert_at_least_once`.

        :param sources: what went into the program: a topic, its name, or a list of anything, such as records or rows
        :param results: what came out of the program, in the same forms. Without it, the identities of `sources` must
            rise.
        :param by: a function that maps a result to a group, such as its key. The order is then checked within each
            group.
        :param identities: `source`, `result` and `names`, as in `Kit.assert_exactly_once`
        :raises DeliveryError: the order is wrong, as in "invoice 3 came after invoice 5", or there is nothing to
            compare
        :raises TypeError: a side is neither a topic nor a list, or there is no such argument
        """
        __tracebackhide__ = True
        if results is not None:
            check_order(*self._sides(sources, results, by, identities))
        else:
            identity = identities.get("result", identities.get("source"))
            check_order(None, _side(self.core.client, sources, identity, _names(identities)[1], "results", by))

    def _check_counts(self, sources: Side, results: Side, *, may_repeat: bool) -> None:
        __tracebackhide__ = True
        try:
            check_counts(sources, results, may_repeat=may_repeat)
        except DeliveryError as error:
            if self.core.excuses is None or not self.core.excuses(error):
                raise

    def _sides(self, sources: Items, results: Items, by: Reader | None, given: Identities) -> tuple[Side, Side]:
        __tracebackhide__ = True
        source_name, result_name = _names(given)
        if self.core.client.bad_records.await_results is not None and "result" in given:
            given = {**given, "result": partial(_identity_or_self, given["result"])}
        return (
            _side(self.core.client, sources, given.get("source"), source_name, "sources", is_complete=True),
            _side(self.core.client, results, given.get("result"), result_name, "results", by),
        )


def _names(given: Identities) -> tuple[str | None, str | None]:
    known = Identities.__annotations__
    for name in given.keys() - known.keys():
        raise TypeError(f"there is no argument {name!r}{did_you_mean(name, known)}; there are {', '.join(known)}")
    return given.get("names", (None, None))


def _side(
    client: KitClient,
    items: Items,
    identity: Reader | None,
    name: str | None,
    default: str,
    by: Reader | None = None,
    *,
    is_complete: bool = False,
) -> Side:
    """Reads a topic or list into one side of a check. With `is_complete`, a topic must still have its first records."""
    __tracebackhide__ = True
    if isinstance(items, str | Topic | AsyncTopic):
        topic = default = items if isinstance(items, str) else items.name
        if (description := wait_for(lambda: described(client, topic), "a broker")) is None:
            raise DeliveryError(f"there is no topic {topic!r}", "lost")
        items = Topic(client, topic).records()
        for partition in (TopicPartition(topic, info.partition) for info in description.partitions if is_complete):
            if wait_for(partial(client.bounds, partition), f"the leader of {partition}").log_start_offset:
                raise DeliveryError(
                    f"records of {partition} were deleted, so their loss would not show; "
                    "pass the list that `seed` returned instead of the topic"
                )
    elif isinstance(items, bytes | Mapping) or not isinstance(items, Iterable):
        raise TypeError(f"the {default} must be a topic, its name or a list, not {type(items).__name__}")
    return Side(name or default, [_item(element, identity or _content, by) for element in items])


def _item(element: Any, identity: Reader, by: Reader | None) -> Item:
    partition, offset = (element.partition, element.offset) if isinstance(element, Record) else (None, None)
    return Item(identity(element), partition, offset, None if by is None else by(element))


def _identity_or_self(identity: Reader, element: Any) -> Any:
    """Returns the identity of a result, or its `repr` if it has none, as can happen after a bad record.

    It is then unexpected, and the others are still checked.
    """
    try:
        return identity(element)
    except LookupError, ValueError, TypeError, AttributeError:
        return repr(element)


def _content(element: Any) -> Any:
    """Returns a record's value in the form in which `Topic.seed` would have received it."""
    if not isinstance(element, Record):
        return element
    for form in ("json", "text"):
        try:
            return getattr(element, form)
        except ValueError:
            continue
    return element.value
