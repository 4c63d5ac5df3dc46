"""The stream behind the button "Live" on the page of a topic's records."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from ...proto.errors import KafkaError
from ..site import fragment, visit_of
from ..tail import Position, tail
from .messages import checked_query


async def live(request: Request) -> Response:
    """Streams server-sent events, each with the HTML of a new record.

    The id of an event is the position after it. A browser that reconnects sends the last one back.
    An event named "position" has the number of records that could not be searched so far.
    """
    query = await checked_query(request, request.query_params, 1)
    workspace = visit_of(request).workspace
    try:
        position = Position.parse(request.headers.get("last-event-id") or request.query_params.get("after", ""))
    except ValueError:
        raise HTTPException(400, "This is not a position that the console has sent.") from None

    async def lines() -> AsyncIterator[str]:
        yield "retry: 1000\n\n"
        with suppress(KafkaError):  # the browser reconnects, and gets the error then
            records = tail(workspace.settings, workspace.admin, query, workspace.contents, position)
            async with aclosing(records):
                async for record in records:
                    if record is None:
                        yield f"id: {position}\nevent: position\ndata: {position.unsearched}\n\n"
                    else:
                        html = fragment(request, "record.html", record=record)
                        yield f"id: {position}\ndata: {json.dumps(html)}\n\n"

    return StreamingResponse(lines(), media_type="text/event-stream")


ROUTES = [Route("/topics/{topic}/messages/live", live)]
