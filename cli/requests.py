"""`klamm requests`: what the clients of a cluster of `klamm up --testing` have sent, and their mistakes."""

import contextlib
import json
import sys
from collections.abc import Collection, Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from ..deploy.control.remote import RemoteControl
from ..deploy.control.timeline import is_background, line_of, timeline
from ..deploy.machine.polling import monotonic
from ..deploy.machine.standing_cluster import option_for
from ..faults.fault_rule import Selector
from ..faults.seen_request import SeenRequest
from ..proto.client_warnings.catalog import ClientWarning, kinds_named
from ..testing.attached_cluster import AttachedCluster
from ..testing.warning_finder import WarningFinder
from .control import (
    CHECK_FAILED,
    Api,
    Broker,
    Client,
    Group,
    Partition,
    Subject,
    Topic,
    TransactionalId,
    User,
    control_of,
    request_as_json,
)
from .folder import FOLDER, Folder
from .terminal.output import say

_FOLLOW_SECONDS: Final = 1.0
_PAUSE_FACTOR: Final = 10


def requests(
    api: Api = None,
    topic: Topic = None,
    partition: Partition = None,
    group: Group = None,
    transactional_id: TransactionalId = None,
    subject: Subject = None,
    client: Client = None,
    user: User = None,
    broker: Broker = None,
    last: Annotated[int | None, typer.Option(min=0, metavar="N", help="Show only the last N. Default: all.")] = None,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep showing new requests until Ctrl-C.")] = False,
    show_all: Annotated[bool, typer.Option("--all", help="Also show empty fetches, heartbeats and lookups.")] = False,
    warnings: Annotated[
        bool, typer.Option("--warnings", help="Show only the warnings. The exit code is 3 if there is one.")
    ] = False,
    allow: Annotated[
        list[str] | None, typer.Option(metavar="KIND", help="Leave out this kind of warning. Can be repeated.")
    ] = None,
    forget: Annotated[
        bool, typer.Option("--forget", help="Forget all recorded requests, for example between tests.")
    ] = False,
    folder: Folder = FOLDER,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object for each request.")] = False,
) -> None:
    """Show the requests that a test cluster has seen.

    Values and passwords are not recorded. Warnings about the clients follow on standard error.
    """
    filters: dict[str, Any] = {"topic": topic, "partition": partition, "group": group, "client": client}
    filters |= {"transactional_id": transactional_id, "subject": subject, "user": user, "broker": broker}
    selector = Selector(api=api, **filters)
    with control_of(folder) as control:
        if forget:
            if follow or warnings or selector != Selector():
                raise ValueError("--forget forgets all requests, so it takes no filter and shows nothing")
            control.forget_requests()
            return
        after = control.ended_count()
        seen = control.requests(api, **filters)
        shown = _Requests(as_json=as_json, show_all=show_all or api is not None, is_hidden=warnings)
        mistakes = _Warnings(folder, selector, kinds_named(allow or ()), is_alone=warnings, as_json=as_json)
        if follow:
            ended = [request for request in seen if request.outcome != "pending"]
            shown.print_lines(ended, last)
            with contextlib.suppress(KeyboardInterrupt):
                for new in _new_requests(control, after, {request.id for request in ended}):
                    shown.print_lines(list(filter(selector.matches, new)))
                    mistakes.print_new_when_due()
        else:
            shown.print_all(seen, last)
            mistakes.print_new()
    if warnings and mistakes.known:
        raise typer.Exit(CHECK_FAILED)
    if warnings and not as_json:
        say("There are no warnings about clients.")


class _Requests:
    """Prints requests as text or as JSON."""

    def __init__(self, *, as_json: bool, show_all: bool, is_hidden: bool) -> None:
        self._as_json = as_json
        self._show_all = show_all
        self._is_hidden = is_hidden
        self._start: float | None = None

    def print_all(self, seen: list[SeenRequest], last: int | None) -> None:
        if self._is_hidden or self._as_json or (self._show_all and seen):
            self.print_lines(seen, last)
        else:
            print(timeline(seen, len(seen) if last is None else last) or "There are no such requests.", flush=True)

    def print_lines(self, seen: list[SeenRequest], last: int | None = None) -> None:
        wanted = [request for request in seen if not self._is_hidden and (self._show_all or not is_background(request))]
        for request in wanted[0 if last is None else max(0, len(wanted) - last) :]:
            self._start = request.began if self._start is None else self._start
            print(json.dumps(request_as_json(request)) if self._as_json else line_of(request, self._start), flush=True)


class _Warnings:
    """Prints each warning once: beside the requests on standard error, and alone on standard output."""

    def __init__(
        self, folder: Path, selector: Selector, allowed: Collection[str], *, is_alone: bool, as_json: bool
    ) -> None:
        self._finder = WarningFinder(AttachedCluster(folder, option_for(folder)))
        self._selector = selector
        self._allowed = allowed
        self._is_alone = is_alone
        self._as_json = as_json and is_alone
        self._due = 0.0
        self.known: set[object] = set()

    def print_new(self) -> None:
        for warning in filter(self._is_wanted, self._finder.find()):
            if (key := (warning.kind, warning.client, warning.topic, warning.group)) not in self.known:
                self.known.add(key)
                stream = sys.stdout if self._is_alone else sys.stderr
                if self._as_json:
                    print(json.dumps(asdict(warning)))
                else:
                    say(f"Warning {warning}", stream)
                stream.flush()

    def print_new_when_due(self) -> None:
        """Prints new warnings from time to time. A check reads all requests, so it runs less often as they grow."""
        if (began := monotonic()) >= self._due:
            self.print_new()
            self._due = monotonic() + max(_FOLLOW_SECONDS, _PAUSE_FACTOR * (monotonic() - began))

    def _is_wanted(self, warning: ClientWarning) -> bool:
        names = ("client", "topic", "group")
        fits = all(getattr(self._selector, name) in (None, getattr(warning, name)) for name in names)
        return fits and warning.kind not in self._allowed


def _new_requests(control: RemoteControl, after: int, shown: set[str]) -> Iterator[list[SeenRequest]]:
    while True:
        after, new = control.follow(after, _FOLLOW_SECONDS)
        yield [request for request in new if request.id not in shown]
