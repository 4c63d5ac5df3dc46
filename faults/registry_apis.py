"""The requests to a schema registry that a fault can be aimed at. Its API has only paths, so the names are Klamm's.
Pure.
"""

import re
from collections.abc import Mapping
from typing import Final

REGISTRY_ID: Final = -1
"""Every instance of the registry uses this in place of a broker id. No broker can have it."""

_SUBJECT: Final = "(?P<subject>[^/]+)"
_VERSIONS: Final = f"/subjects/{_SUBJECT}/versions"
REGISTRY_APIS: Final[Mapping[str, str]] = {
    "RegisterSchema": f"POST {_VERSIONS}",
    "LookUpSchema": f"POST /subjects/{_SUBJECT}",
    "GetSchema": "GET /schemas/(ids|guids)/.+",
    "GetVersion": f"GET /subjects/{_SUBJECT}/(versions/.+|metadata)",
    "ListVersions": f"GET {_VERSIONS}",
    "ListSubjects": "GET /(subjects|schemas|contexts)",
    "CheckCompatibility": f"POST /compatibility{_VERSIONS}(/.+)?",
    "DeleteSchemas": f"DELETE /subjects/{_SUBJECT}(/versions/.+)?",
    "GetSchemaConfig": f"GET /(config|mode)(/{_SUBJECT})?",
    "SetSchemaConfig": f"(PUT|DELETE) /(config|mode)(/{_SUBJECT})?",
    "GetAssociations": "GET /associations/.+",
}
"""The pattern of the HTTP method and path for each API."""


def registry_api_of(method: str, path: str) -> tuple[str, str | None] | None:
    """Returns the API name and the subject of a request. Other requests, such as those for metrics, give None."""
    line = f"{method} {re.sub('^/contexts/[^/]+(?=/.)', '', path).rstrip('/')}"
    for api, pattern in REGISTRY_APIS.items():
        if match := re.fullmatch(pattern, line):
            return api, match.groupdict().get("subject")
    return None


def topic_of(subject: str) -> str | None:
    """Returns the topic whose keys or values a subject describes, going by its name."""
    match = re.fullmatch(r"(?::\.[^:]*:)?(.+)-(?:key|value)", subject)
    return match[1] if match else None


def status_of(error: str) -> int | None:
    """Returns the HTTP status of "503", or of a registry's error code such as "40901". None if it is neither."""
    return int(error[:3]) if re.fullmatch("[45][0-9]{2}([0-9]{2})?", error) else None
