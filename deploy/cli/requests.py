"""`klamm requests`: what the clients of a cluster of `klamm up --testing` have sent, and their mistakes."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from typing import Annotated, Any, Final

import typer

from ...proto.testing.fault_rule import Selector
from ...proto.testing.seen_request import SeenRequest
from ..control.remote import RemoteControl
from ..control.timeline import is_background, line_of, timeline
from ..terminal.output import say
from .control import Api, Broker, Client, Group, Partition, Topic, TransactionalId, User, control_of, request_as_json
from .folder import FOLDER, Folder

_FOLLOW_SECONDS: Final = 1.0


def requests(
    api: Api = None,
    topic: Topic = None,
    partition: Partition = None,
    group: Group = None,
    transactional_id: TransactionalId = None,
    client: Client = None,
    user: User = None,
    broker: Broker = None,
    last: Annotated[int | None, typer.Option(min=0, metavar="N", help="Show only the last N. Default: all.")] = None,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Go on with new requests until Ctrl-C.")] = False,
    show_all: Annotated[bool, typer.Option("--all", help="Also show empty fetches, heartbeats and lookups.")] = False,
    forget: Annotated[bool, typer.Option("--forget", help="Show nothing, and forget all, as between tests.")] = False,
    folder: Folder = FOLDER,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object for each request.")] = False,
) -> None:
    """Show the requests that a test cluster has seen.

    Values and passwords are not recorded. Warnings about the clients follow on standard error.
    """
    filters: dict[str, Any] = {"topic": topic, "partition": partition, "group": group, "client": client}
    filters |= {"transactional_id": transactional_id, "user": user, "broker": broker}
    with control_of(folder) as control:
        if forget:
            if follow or Selector(api=api, **filters) != Selector():
                raise ValueError("--forget forgets all requests, so it takes no filter and no --follow")
            control.forget_requests()
            return
        after = control.ended_count()
        seen = control.requests(api, **filters)
        show = _Printer(as_json=as_json, show_all=show_all or api is not None)
        if follow:
            ended = [each for each in seen if each.outcome != "pending"]
            show.lines(ended, last)
            with contextlib.suppress(KeyboardInterrupt):
                for new in _new_requests(control, after, {each.id for each in ended}):
                    show.lines(list(filter(Selector(api=api, **filters).matches, new)))
        elif as_json or show.show_all:
            show.lines(seen, last)
        else:
            print(timeline(seen, len(seen) if last is None else last), end="\n" if seen else "")
        if not seen and not follow and not as_json:
            say("No request matches." if any(filters.values()) or api else "No client has sent a request.")


class _Printer:
    """Prints a line for each request."""

    def __init__(self, *, as_json: bool, show_all: bool) -> None:
        self._as_json = as_json
        self.show_all = show_all
        self._start: float | None = None

    def lines(self, seen: list[SeenRequest], last: int | None = None) -> None:
        wanted = [each for each in seen if self.show_all or not is_background(each)]
        for each in wanted[0 if last is None else max(0, len(wanted) - last) :]:
            self._start = each.began if self._start is None else self._start
            print(json.dumps(request_as_json(each)) if self._as_json else line_of(each, self._start), flush=True)


def _new_requests(control: RemoteControl, after: int, shown: set[str]) -> Iterator[list[SeenRequest]]:
    while True:
        after, new = control.follow(after, _FOLLOW_SECONDS)
        yield [each for each in new if each.id not in shown]
