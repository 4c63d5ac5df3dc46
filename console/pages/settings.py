"""The pages for the settings of groups and the log levels of brokers."""

from collections.abc import Iterable
from typing import Final, NamedTuple
from urllib.parse import quote

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client import ConfigResource, ConfigResourceType
from ...client.structs import ConfigEntry
from ...operations.retention import held_back
from ..lists import Column, Table, searched
from ..shown_settings import entered_value
from ..site import change, failing_fast, render, text_of, visit_of


class _Kind(NamedTuple):
    resource_type: ConfigResourceType
    source: str  # of the values that are set on such a resource
    title: str
    note: str


_KINDS: Final = {
    "group": _Kind(
        ConfigResourceType.GROUP,
        "GROUP",
        "Settings of the group",
        "Those that begin with consumer. apply to members with group.protocol=consumer, from their next heartbeat.",
    ),
    "loggers": _Kind(
        ConfigResourceType.BROKER_LOGGER,
        "LOGGER",
        "Log levels of broker",
        "The levels are DEBUG, INFO, WARN, ERROR and FATAL. A change lasts until the broker restarts.",
    ),
}


async def listing(request: Request) -> Response:
    groups = await visit_of(request).admin().list_config_resources([ConfigResourceType.GROUP])
    return render(
        request, "configured.html", rows=Table(request, [group.name for group in groups], [searched("Name", str)])
    )


def settings_table(request: Request, entries: Iterable[ConfigEntry]) -> Table[ConfigEntry]:
    """Returns the settings of a group or a broker, or its log levels."""
    columns: list[Column[ConfigEntry]] = [
        searched("Name", lambda entry: entry.name),
        Column("Value", lambda entry: (held_back(entry) or entry).value),
        Column("From", lambda entry: (held_back(entry) or entry).source),
    ]
    return Table(request, entries, columns)


def _resource(request: Request, configs: dict[str, str | None] | None = None) -> tuple[_Kind, ConfigResource]:
    kind = _KINDS.get(request.path_params["kind"])
    name = request.query_params.get("of", "")
    if kind is None or not name:
        raise HTTPException(404, "Name a group or a broker.")
    return kind, ConfigResource(kind.resource_type, name, configs)


async def settings_page(request: Request) -> Response:
    kind, resource = _resource(request)
    settings = (await visit_of(request).admin().describe_configs([resource]))[resource]
    return render(
        request,
        "settings.html",
        kind=kind,
        name=resource.name,
        action=f"/settings/{request.path_params['kind']}/set?of={quote(resource.name, safe='')}",
        settings=settings_table(request, sorted(settings, key=lambda setting: setting.source != kind.source)),
        changed=sum(setting.source == kind.source for setting in settings),
    )


async def _configure(request: Request, form: FormData) -> str:
    key = text_of(form, "setting")
    _, resource = _resource(request, {key: entered_value(key, form)})
    await visit_of(request).admin().alter_configs([resource])
    return f"{key} was changed."


ROUTES = [
    Route("/settings", failing_fast(listing)),
    Route("/settings/{kind}", failing_fast(settings_page)),
    Route("/settings/{kind}/set", change(_configure), methods=["POST"]),
]
