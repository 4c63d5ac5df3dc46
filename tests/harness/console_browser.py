"""A browser for the console, without a network."""

import httpx
from klamm.console.app import make_app
from klamm.console.visitors import ROOTS, Visitors


def browser(visitors: Visitors, *, follow_redirects: bool = True, address: str = "127.0.0.1") -> httpx.AsyncClient:
    """Once a visit has begun, a path such as "/topics" means that page of the visit."""

    async def note_visit(response: httpx.Response) -> None:
        location = response.headers.get("location", "")
        if "set-cookie" in response.headers and location.startswith(ROOTS):
            client.base_url = f"http://console{ROOTS}{location.removeprefix(ROOTS).partition('/')[0]}"

    client = httpx.AsyncClient(
        transport=httpx.ASGITransport(make_app(visitors, ["console"]), client=(address, 1)),
        base_url="http://console",
        follow_redirects=follow_redirects,
        event_hooks={"response": [note_visit]},
    )
    return client
