"""Reads the search form of the page "Messages", for the page itself, its saved files and its live view."""

import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Final
from urllib.parse import urlencode

from starlette.exceptions import HTTPException
from starlette.requests import Request

from ...client.structs import TopicInfo
from ...operations.field_filter import parse_filter
from ..search import Query
from ..site import time_ms_of

PAGE_SIZES: Final = (50, 100, 500)
_FIELDS: Final = ("text", "key", "filter", "partition", "at", "before", "offset", "start", "limit")
_DIGITS_MAX: Final = 18


def query_of(topic: TopicInfo, given: Mapping[str, str]) -> Query:
    """Returns the query of the form. Every field that is filled in counts.

    :raises ValueError: a field has something else than a number or a time, or the filter cannot be read
    """
    partition = _number(given, "partition")
    if partition is not None and partition >= len(topic.partitions):
        raise ValueError(f"{topic.name} has no partition {partition}")
    query = Query(
        topic=topic.name,
        partition=partition,
        start="newest" if is_newest_first(given) else "oldest",
        from_offset=_number(given, "offset"),
        from_ms=_time_ms(given, "at"),
        before_ms=_time_ms(given, "before"),
        text=given.get("text", ""),
        key=given.get("key") or None,
        limit=min(_number(given, "limit") or PAGE_SIZES[0], PAGE_SIZES[-1]),
        fields=parse_filter(given.get("filter", ""), int(time.time() * 1000), is_utc=True),
    )
    if query.from_ms is not None and query.before_ms is not None and query.before_ms <= query.from_ms:
        raise ValueError("the time in “Before” must be later than that in “From”")
    return query


def checked_query(request: Request, topic: TopicInfo, limit: int) -> Query:
    """Like `query_of`, for responses that have no form in which to show a mistake."""
    try:
        return replace(query_of(topic, request.query_params), limit=limit)
    except ValueError as error:
        raise HTTPException(400, str(error)) from None


def is_newest_first(given: Mapping[str, str]) -> bool:
    """Returns the order. Unless one is chosen, a list that has a first time or offset begins there."""
    if start := given.get("start"):
        return start == "newest"
    return not (given.get("at") or given.get("offset"))


def search_address(given: Mapping[str, str], **changes: object) -> str:
    """Returns the query of an address with the same search, at its first page unless `changes` say otherwise."""
    return f"?{urlencode({name: given[name] for name in _FIELDS if given.get(name)} | changes)}"


def _number(given: Mapping[str, str], name: str) -> int | None:
    text = given.get(name, "").strip()
    if text and not (text.isdecimal() and len(text) <= _DIGITS_MAX):
        raise ValueError(f"{name} must be a whole number, not {text!r}")
    return int(text) if text else None


def _time_ms(given: Mapping[str, str], name: str) -> int | None:
    text = given.get(name, "").strip()
    return time_ms_of(text) if text else None
