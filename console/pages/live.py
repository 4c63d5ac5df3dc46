"""The live page: leaders, followers and recent events, with buttons to break a local cluster."""

import asyncio
from dataclasses import asdict
from typing import Any, Final

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from ..local_nodes import FolderNodes
from ..site import change, render, text_of, visit_of
from ..watch.watcher import Moment

_EVENTS_SHOWN: Final = 200


async def page(request: Request) -> Response:
    workspace = visit_of(request).workspace
    return render(
        request, "live.html", can_break=isinstance(workspace.nodes, FolderNodes), load=workspace.load.is_running
    )


async def state(request: Request) -> Response:
    """Returns the newest view, and the moments after the one that `?after=` numbers.

    The page asks again and again. A stream would hold one of the six connections that a browser has for all its tabs.
    """
    workspace = visit_of(request).workspace
    watcher = workspace.watcher
    watcher.note_visit()
    after = request.query_params.get("after", "")
    last = int(after) if after.isdecimal() and len(after) < 10 else 0
    new = [moment for moment in watcher.moments if moment.number > last][-_EVENTS_SHOWN:]
    message = {
        "view": None if watcher.view is None else watcher.view.to_json(),
        "problem": watcher.problem,
        "moments": [_summary(moment) for moment in new],
        "load": workspace.load.to_json(),
        "processes": dict(workspace.nodes.processes()) if workspace.nodes is not None else {},
    }
    return JSONResponse(message)


def _summary(moment: Moment) -> dict[str, Any]:
    return {
        "number": moment.number,
        "time_ms": moment.view.time_ms,
        "events": [asdict(event) for event in moment.events],
    }


async def moment(request: Request) -> Response:
    """Returns the cluster as it was right after some events."""
    kept_moment = visit_of(request).workspace.watcher.moment(int(request.path_params["number"]))
    return JSONResponse(
        None if kept_moment is None else kept_moment.view.to_json(), 404 if kept_moment is None else 200
    )


async def _act(request: Request, form: FormData) -> str:
    nodes = visit_of(request).workspace.nodes
    if not isinstance(nodes, FolderNodes):
        raise ValueError("only nodes that `klamm up` has started on this machine can be killed or paused here")
    node = text_of(form, "node")
    action = text_of(form, "action")
    return await asyncio.to_thread(nodes.act, action, node)


async def _load(request: Request, form: FormData) -> str:
    load = visit_of(request).workspace.load
    if text_of(form, "load") == "start":
        await load.start()
        return f"A producer writes to the topic {load.topic}, and a consumer of the group {load.group} reads it."
    await load.stop()
    return "The producer and the consumer have stopped."


ROUTES: Final = [
    Route("/", page),
    Route("/live/state", state),
    Route("/live/moments/{number:int}", moment),
    Route("/live/nodes", change(_act), methods=["POST"]),
    Route("/live/load", change(_load), methods=["POST"]),
]
