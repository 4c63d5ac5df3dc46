"""The tables of the console: filtered, sorted by any column, and split into pages, as the address says.

The macro `table` in templates/macros.html draws one. All its state is in the address, so a link shows the same rows.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

from starlette.requests import Request

from .site import Rows, rows_of

_DIGITS: Final = re.compile(r"[0-9]{1,20}")


@dataclass(frozen=True, slots=True)
class Column[Item]:
    """A column. `value` returns what it is sorted by, or None if that is not known. One of buttons has no `value`."""

    label: str
    value: Callable[[Item], Any] | None = None
    is_number: bool = False
    is_filtered: bool = False  # the filter looks through its values
    hint: str = ""

    @property
    def key(self) -> str:
        """Its name in an address."""
        return re.sub(r"\W+", "-", self.label.lower())


def searched[Item](label: str, value: Callable[[Item], str]) -> Column[Item]:
    """Returns a column of names or other text that the filter looks through."""
    return Column(label, value, is_filtered=True)


def numeric[Item](label: str, value: Callable[[Item], float | None], hint: str = "") -> Column[Item]:
    """Returns a column of numbers. The first click on it puts the largest first."""
    return Column(label, value, is_number=True, hint=hint)


class Table[Item]:
    """One list of a page. It asks for the values of a column only when `rows` is first used."""

    def __init__(
        self, request: Request, items: Iterable[Item], columns: Sequence[Column[Item]], prefix: str = ""
    ) -> None:
        """Takes the items in their default order. Each further table of a page needs a `prefix` for its parameters."""
        self._request = request
        self.columns: Final = columns
        self.id: Final = f"{prefix}list"
        self.filter_parameter: Final = f"{prefix}name"
        self._sort_parameter: Final = f"{prefix}sort"
        self._page_parameter: Final = f"{prefix}page"
        self.wanted: Final = request.query_params.get(self.filter_parameter, "").strip()
        order = request.query_params.get(self._sort_parameter, "")
        self.is_descending: Final = order.startswith("-")
        self.sorted_by: Final = next(
            (column for column in columns if column.value and column.key == order.removeprefix("-")), None
        )
        self.all: Final = list(items)
        self._matching: Final = list(filter(self._matches, self.all)) if self.wanted else self.all

    def needing(self, *labels: str) -> Sequence[Item]:
        """Returns the items for which these columns need values: all if they decide the order, or else one page."""
        return self._matching if self.sorted_by and self.sorted_by.label in labels else self.rows.items

    @cached_property
    def rows(self) -> Rows[Item]:
        """The rows of the page. Those with an unknown value come last in both directions."""
        ordered = self._matching
        if self.sorted_by and (value_of := self.sorted_by.value):
            valued = [(value_of(item), item) for item in ordered]
            known = [(_sort_key(value), item) for value, item in valued if value is not None]
            known.sort(key=lambda pair: pair[0], reverse=self.is_descending)
            ordered = [item for _, item in known] + [item for value, item in valued if value is None]
        return rows_of(self._request, ordered, self._page_parameter)

    @property
    def filtered_labels(self) -> list[str]:
        return [column.label.lower() for column in self.columns if column.is_filtered]

    def sort_address(self, column: Column[Item]) -> str:
        """Returns the address of the first page in the order of a column, or in the reverse if it has that order."""
        is_descending = not self.is_descending if column is self.sorted_by else column.is_number
        order = {self._sort_parameter: f"-{column.key}" if is_descending else column.key}
        return f"?{self._request.url.remove_query_params(self._page_parameter).include_query_params(**order).query}"

    def kept_parameters(self, form_fields: Iterable[str] = ()) -> dict[str, str]:
        """Returns the parameters that the filter's form must pass on, besides its own fields."""
        own = {self.filter_parameter, self._page_parameter, *form_fields}
        return {name: value for name, value in self._request.query_params.items() if name not in own}

    def _matches(self, item: Item) -> bool:
        texts = (column.value(item) for column in self.columns if column.is_filtered and column.value)
        return any(self.wanted.casefold() in text.casefold() for text in texts)


def _sort_key(value: Any) -> Any:
    """Sorts text as people do: without regard to case, and with orders-2 before orders-10."""
    return _DIGITS.sub(lambda digits: digits[0].zfill(20), value.casefold()) if isinstance(value, str) else value
