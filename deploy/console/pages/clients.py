"""Warnings about clients: the same that `klamm doctor` shows."""

from __future__ import annotations

import time

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ....client.operations.wording import time_ago
from ..site import render, rows_of, visit_of


async def listing(request: Request) -> Response:
    found = await visit_of(request).admin().list_client_warnings()
    wanted = request.query_params.get("name", "")
    now_ms = time.time() * 1000
    rows = [
        (warning, time_ago(now_ms - warning.last_time_ms))
        for warning in found.warnings
        if wanted.lower() in warning.client.lower()
    ]
    return render(request, "clients.html", warnings=rows_of(request, rows), unanswered=found.unanswered, wanted=wanted)


ROUTES = [Route("/clients", listing)]
