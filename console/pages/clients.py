"""Connected clients and warnings about clients: the same that `klamm clients` and `klamm doctor` show."""

import time
from collections import Counter
from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...base.background import run_together
from ...client.admin.client_warnings import ClientWarningInfo
from ...operations.clients import ConnectedClient, connected_clients
from ...proto.client_warnings.libraries import without_serial_number
from ..lists import Column, Table, numeric, searched
from ..site import render, visit_of

_CLIENT_COLUMNS: Final[tuple[Column[ConnectedClient], ...]] = (
    searched("Client id", lambda client: client.client_id),
    Column("Library", lambda client: client.software or None),
    Column("User", lambda client: client.user),
    Column("Address", lambda client: client.host),
    Column("Listener", lambda client: client.listener),
    Column("Brokers", lambda client: client.brokers),
    numeric("Age", lambda client: client.age_ms),
    numeric("Idle", lambda client: client.idle_ms),
)
_WARNING_COLUMNS: Final[tuple[Column[ClientWarningInfo], ...]] = (
    searched("Client", lambda warning: warning.client),
    searched("Kind", lambda warning: warning.kind),
    Column("What happened", lambda warning: warning.message),
    Column("What to change", lambda warning: warning.remedy),
    numeric("Seen", lambda warning: warning.count),
)


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    wanted = request.query_params.get("name", "").strip()  # brokers apply it too, because they limit their answers
    connected, reported = await run_together(admin.list_connections(wanted), admin.list_client_warnings())
    warnings = [warning for warning in reported.warnings if wanted.lower() in warning.client.lower()]
    counts = Counter(warning.client for warning in warnings)
    return render(
        request,
        "clients.html",
        clients=Table(request, connected_clients(connected.connections), _CLIENT_COLUMNS),
        connection_count=len(connected.connections) + connected.left_out,
        warning_count_of=lambda client: counts[without_serial_number(client.client_id)],
        left_out=connected.left_out,
        warnings=Table(request, warnings, _WARNING_COLUMNS, "warnings-"),
        unanswered={**connected.unanswered, **reported.unanswered},
        now_ms=time.time() * 1000,
    )


ROUTES = [Route("/clients", listing)]
