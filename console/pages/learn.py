"""The page "Learn", which explains the terms of the live page, and links to the documentation."""

from importlib import metadata
from pathlib import Path
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from ..documents import rendered
from ..local_nodes import FolderNodes
from ..site import render, visit_of

RULES: Final = {  # those that watch/events.py names, as docs/contributing/rules.md has them
    1: "There is at most one leader per partition and leader epoch. The leader epoch never decreases.",
    3: "A record that was acknowledged with acks=all is in the log of every later leader.",
    7: "The ISR consists of assigned replicas and includes the leader. No member is fenced or outdated.",
    8: "A replica can only join the ISR when it has reached the high watermark and the start of the leader epoch.",
    9: "Removing a replica from the ISR counts when it is committed, adding one counts when it is proposed.",
    10: "Without a controller, the ISR cannot shrink, and so writes that wait for a missing replica are not "
    "acknowledged.",
    11: "Every request has an epoch. Outdated requests are refused, and responses are checked, too.",
    12: "A follower truncates its log only where the epochs diverge.",
    20: "A broker serves no requests before it has loaded the metadata up to its own registration.",
    26: "A controlled shutdown first moves the leaders, and no write fails.",
}
_DOCUMENTS: Final = ("security/access", "contributing/rules")
"""pyproject.toml puts these into the package."""


async def page(request: Request) -> Response:
    return render(
        request, "learn.html", rules=RULES, can_break=isinstance(visit_of(request).workspace.nodes, FolderNodes)
    )


def document(request: Request) -> Response:
    """Returns a page of the documentation: on the project's site if the package names one, or else the copy in the
    package.
    """
    if (name := request.path_params["name"]) not in _DOCUMENTS:
        raise HTTPException(404)
    urls = dict(line.split(", ", 1) for line in metadata.metadata("klamm").get_all("Project-URL") or ())
    if site := urls.get("Documentation"):
        return RedirectResponse(f"{site.rstrip('/')}/{name}/", 303)
    markdown = (Path(__file__).parents[2] / "docs" / f"{name}.md").read_text(encoding="utf-8")
    return render(request, "document.html", document=rendered(name, markdown, _DOCUMENTS))


ROUTES = [Route("/learn", page), Route("/docs/{name:path}", document)]
