"""The records that the button "Live" adds to a list: the next page of the same search.

The browser asks again and again, and holds no connection in between. It has only six for all tabs of the console.
"""

import asyncio
from dataclasses import replace
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ..position import Position
from ..search import Scanned, search
from ..site import admit_reader, encoded, fragment, visit_of
from .messages import described_topic, in_order, readable_ends, without_end
from .search_form import checked_query, is_newest_first

RECORDS_MAX: Final = 200
"""In one response. With more, the browser could not keep up."""
_ENOUGH_S: Final = 1.0


async def live(request: Request) -> Response:
    """Returns the HTML of the matches after `?after=`, the position after them, and how many offsets are left."""
    admit_reader(request)
    topic = await described_topic(request)
    query = checked_query(request, topic, RECORDS_MAX)
    try:
        position = Position.parse(request.query_params.get("after", ""))
    except ValueError as error:
        raise HTTPException(400, str(error)) from None
    if is_replaced := position.topic_id != topic.topic_id.hex:
        position = Position(topic.topic_id.hex, 0, ())
    ends = await readable_ends(request, topic)
    query = replace(query, start="oldest", position=position, without=without_end(topic, ends), enough_s=_ENOUGH_S)
    workspace = visit_of(request).workspace
    scanned = Scanned()
    records = []
    if any(end != position.offset(number) for number, end in ends.items() if query.partition in (None, number)):
        records = [record async for record in search(workspace.settings, query, scanned, workspace.contents)]
    html = await asyncio.to_thread(
        fragment,
        request,
        "live_records.html",
        records=in_order(records, is_newest_first(request.query_params)),
        query=query,
        deleted=scanned.deleted,
        is_replaced=is_replaced,
        is_newest_first=is_newest_first(request.query_params),
    )
    news = {
        "html": encoded(html).decode().strip(),
        "position": str(position.moved(scanned.reached)),
        "is_replaced": is_replaced,
        "behind": scanned.offsets_after(scanned.reached),
        "unsearched": scanned.unsearched,
        "unreadable": query.missing_partitions,
    }
    return JSONResponse(news)


ROUTES = [Route("/topics/{topic}/messages/live", live)]
