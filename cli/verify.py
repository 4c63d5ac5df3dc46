"""`klamm verify`: compares the replicas of topics."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Any

import typer

from .completion import complete_topic
from .terminal.output import (
    BootstrapServers,
    Json,
    client_errors,
    connected_admin,
    fail,
    print_json,
    reachable_servers,
    say,
    suggesting,
)

if TYPE_CHECKING:
    from ..client.operations.verify.cluster import Progress


def verify(
    topics: Annotated[
        list[str] | None, typer.Argument(help="The topics to verify. Default: all.", autocompletion=complete_topic)
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Check all records, and compare the replicas.

    Damage that is found is repaired from another replica. The exit code is 1 if replicas differ, stay damaged, or could
    not be compared. Clients can go on reading and writing.
    """
    import asyncio

    from ..client.operations.verify.cluster import verify as compare

    with client_errors():
        servers = reachable_servers(bootstrap_servers)
        settings: dict[str, Any] = {} if servers is None else {"bootstrap_servers": servers}
        with connected_admin(servers) as admin, suggesting(topics or (), admin.list_topics), _progress_bar() as show:
            found = asyncio.run(compare(topics or (), show, **settings))
        if as_json:
            print_json(found.to_json())
        else:
            for line in found.lines:
                say(line)
        if not found.ok:
            fail(found.summary)
        if not as_json:
            say(found.summary)


@contextmanager
def _progress_bar() -> Iterator[Callable[[Progress], None]]:
    """A bar on standard error, if that is a terminal. It is gone at the end."""
    if not sys.stderr.isatty():
        yield lambda _: None
        return
    from rich import progress
    from rich.console import Console

    columns = (
        progress.BarColumn(),
        progress.TaskProgressColumn(),
        "{task.description}",
        progress.TimeRemainingColumn(),
    )
    with progress.Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        task = bar.add_task("asking the brokers", total=1.0)
        yield lambda now: bar.update(
            task, completed=now.share, description=f"{now.partitions_done} of {now.partitions} partitions"
        )
