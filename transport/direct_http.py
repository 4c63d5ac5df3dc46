"""HTTP requests to Klamm's own nodes, which never use a proxy, like the gRPC channels.

`urlopen` follows `http_proxy` even for this machine. The proxy could not reach the node, and would see its token.
"""

from collections.abc import Mapping
from functools import cache
from http.client import HTTPResponse
from urllib.request import OpenerDirector, ProxyHandler, Request, build_opener


def get_directly(url: str, timeout_s: float, headers: Mapping[str, str] | None = None) -> HTTPResponse:
    """Sends a GET request, and returns the response, which the caller must close.

    :raises OSError, HTTPException: as `urlopen` does, with an `HTTPError` for a status of 400 or more
    """
    request = Request(url, headers=dict(headers or {}))
    response: HTTPResponse = _opener().open(request, timeout=timeout_s)
    return response


@cache
def _opener() -> OpenerDirector:
    return build_opener(ProxyHandler({}))  # cached, because it loads the system's certificates
