"""The page "Learn", which explains each term of the live page in a few sentences."""

from __future__ import annotations

from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ..site import render

RULES: Final = {  # those that watch/events.py names, as docs/internals/rules.md has them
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


async def page(request: Request) -> Response:
    return render(request, "learn.html", rules=RULES)


ROUTES = [Route("/learn", page)]
