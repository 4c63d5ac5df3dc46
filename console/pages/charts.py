"""The page "Charts", and the data of all charts, which `static/charts.js` draws."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import nlargest
from math import isnan
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ...client.operations.offset_reset import SHARE
from ..site import render, visit_of
from ..watch.history import GROUPS_MAX, TOPICS_MAX, Series

_LINES_MAX: Final = 4
_NOT_KEPT: Final = "The console keeps the history of at most {} {}, so {} left out."
Lines = list[tuple[str, Series]]


async def page(request: Request) -> Response:
    return render(request, "charts.html")


async def lines(request: Request) -> Response:
    """The charts of one `topic`, of one `group`, or of the cluster. The history has only what the visitor may see."""
    sampler, query = visit_of(request).workspace.sampler, request.query_params
    history, charts, note = sampler.history, dict[str, Lines](), ""
    if (name := query.get("topic")) is not None:
        if series := history.topics.get(name):
            charts = _traffic("Written", series)
        elif name in history.rates:
            note = _NOT_KEPT.format(TOPICS_MAX, "topics", "this one is")
    elif (name := query.get("group")) is not None:
        if name in history.groups:
            charts = {"lag": [("Lag", history.groups[name])]}
        elif len(history.groups) == GROUPS_MAX:
            note = _NOT_KEPT.format(GROUPS_MAX, "groups and queues", "this one is")
    else:
        charts = _traffic("All topics", history.cluster)
        topics = ((name, each[0]) for name, each in history.topics.items() if name not in history.internal)
        charts["records"] += _highest(each for each in topics if each[1].peak())
        queues = {name for name, kind in sampler.group_types.items() if kind == SHARE}
        charts["groups"] = _highest(each for each in history.groups.items() if each[0] not in queues)
        charts["queues"] = _highest(each for each in history.groups.items() if each[0] in queues)
        if len(history.rates) > TOPICS_MAX or len(history.groups) == GROUPS_MAX:
            note = _NOT_KEPT.format(f"{TOPICS_MAX} topics and {GROUPS_MAX}", "groups and queues", "some may be")
    drawn: dict[str, Any] = {chart: [(name, each.to_json()) for name, each in found] for chart, found in charts.items()}
    return JSONResponse({"times_ms": history.times_ms, "charts": drawn, "note": note})


def _traffic(label: str, series: list[Series]) -> dict[str, Lines]:
    records, written, read = series
    return {"records": [(label, records)], "bytes": [("Written", written), ("Read", read)]}


def _highest(found: Iterable[tuple[str, Series]]) -> Lines:
    """They are sorted by name, so that a line keeps its color when it overtakes another."""
    return sorted(nlargest(_LINES_MAX, found, key=lambda each: each[1].peak()), key=lambda each: each[0])


async def rates(request: Request) -> Response:
    """The records a second of each topic, as far as they are known."""
    newest = visit_of(request).workspace.sampler.history.rates
    return JSONResponse([(name, each.records_in) for name, each in newest.items() if not isnan(each.records_in)])


ROUTES: Final = [Route("/charts", page), Route("/charts/lines.json", lines), Route("/charts/rates.json", rates)]
