"""The page "Charts", and the data of all charts, which `static/charts.js` draws."""

from collections.abc import Iterable
from heapq import nlargest
from math import isnan
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ...operations.offset_reset import SHARE
from ..site import render, visit_of
from ..watch.history import GROUPS_MAX, TOPICS_MAX, Series

_LINES_MAX: Final = 4
_NOT_KEPT: Final = "The console keeps the history of at most {} {}, so {} left out."
Lines = list[tuple[str, Series]]


async def page(request: Request) -> Response:
    return render(request, "charts.html")


async def lines(request: Request) -> Response:
    """Returns the charts of one `topic`, of one `group`, or of the cluster.

    The history has only what the visitor may see.
    """
    sampler = visit_of(request).workspace.sampler
    query = request.query_params
    history = sampler.history
    charts = dict[str, Lines]()
    note = ""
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
        topics = ((name, series[0]) for name, series in history.topics.items() if name not in history.internal)
        charts["records"] += _highest(line for line in topics if line[1].peak())
        queues = {name for name, kind in sampler.group_types.items() if kind == SHARE}
        charts["groups"] = _highest(line for line in history.groups.items() if line[0] not in queues)
        charts["queues"] = _highest(line for line in history.groups.items() if line[0] in queues)
        charts["loop_lag"] = _of_brokers(history.loop_lags)
        charts["collections"] = _of_brokers(history.collections)
        if len(history.rates) > TOPICS_MAX or len(history.groups) == GROUPS_MAX:
            note = _NOT_KEPT.format(f"{TOPICS_MAX} topics and {GROUPS_MAX}", "groups and queues", "some may be")
    drawn: dict[str, Any] = {
        chart: [(name, series.to_json()) for name, series in chart_lines] for chart, chart_lines in charts.items()
    }
    return JSONResponse({"times_ms": history.times_ms, "charts": drawn, "note": note})


def _traffic(label: str, series: list[Series]) -> dict[str, Lines]:
    records, written, read = series
    return {"records": [(label, records)], "bytes": [("Written", written), ("Read", read)]}


def _of_brokers(series: dict[int, Series]) -> Lines:
    return _highest((f"Broker {broker_id}", line) for broker_id, line in series.items())


def _highest(candidates: Iterable[tuple[str, Series]]) -> Lines:
    """Returns the lines with the highest peaks.

    They are sorted by name, so that a line keeps its color when it overtakes another.
    """
    return sorted(nlargest(_LINES_MAX, candidates, key=lambda line: line[1].peak()), key=lambda line: line[0])


async def rates(request: Request) -> Response:
    """Returns the records a second of each topic, as far as they are known."""
    newest = visit_of(request).workspace.sampler.history.rates
    return JSONResponse(
        [(name, topic_rates.records_in) for name, topic_rates in newest.items() if not isnan(topic_rates.records_in)]
    )


ROUTES: Final = [Route("/charts", page), Route("/charts/lines.json", lines), Route("/charts/rates.json", rates)]
