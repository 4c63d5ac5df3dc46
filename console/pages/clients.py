"""Connected clients and warnings about clients: the same that `klamm clients` and `klamm doctor` show."""

from __future__ import annotations

import asyncio
import time
from collections import Counter

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.operations.clients import connected_clients
from ...proto.client_warnings.libraries import without_serial_number
from ..site import render, rows_of, visit_of


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    wanted = request.query_params.get("name", "")
    connected, reported = await asyncio.gather(admin.list_connections(wanted), admin.list_client_warnings())
    warnings = [warning for warning in reported.warnings if wanted.lower() in warning.client.lower()]
    counts = Counter(warning.client for warning in warnings)
    clients = [
        (client, counts[without_serial_number(client.client_id)]) for client in connected_clients(connected.connections)
    ]
    return render(
        request,
        "clients.html",
        clients=rows_of(request, clients),
        left_out=connected.left_out,
        warnings=rows_of(request, warnings, "warnings"),
        unanswered={**connected.unanswered, **reported.unanswered},
        wanted=wanted,
        now_ms=time.time() * 1000,
    )


ROUTES = [Route("/clients", listing)]
