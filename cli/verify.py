"""`klamm verify`: compares the replicas of topics."""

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
    progress_bar,
    reachable_servers,
    say,
    suggesting,
)

if TYPE_CHECKING:
    from ..operations.verify.cluster import Progress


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

    from ..operations.verify.cluster import verify as compare

    with client_errors():
        servers = reachable_servers(bootstrap_servers)
        settings: dict[str, Any] = {} if servers is None else {"bootstrap_servers": servers}
        with (
            connected_admin(servers) as admin,
            suggesting(topics or (), admin.list_topics),
            progress_bar("asking the brokers") as show,
        ):

            def on_progress(now: Progress) -> None:
                show(now.share, f"{now.partitions_done} of {now.partitions} partitions")

            report = asyncio.run(compare(topics or (), on_progress, **settings))
        if as_json:
            print_json(report.to_json())
        else:
            for line in report.lines:
                say(line)
        if not report.ok:
            fail(report.summary)
        if not as_json:
            say(report.summary)
