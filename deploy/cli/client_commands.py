"""The commands of `klamm` for any cluster: produce, consume, topics, partitions, groups, transactions and so on.

`deploy.cli` adds them to the app.

Each command imports what it needs when it runs, so that `klamm --help` does not wait for grpc or rich.
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .acls_app import acls_app
from .archive_app import backup, restore
from .commands import Commands
from .completion import complete_topic
from .configs_app import configs_app
from .features_app import features_app
from .groups_app import groups_app
from .partitions_app import partitions_app, rebalance
from .transactions_app import transactions_app
from .users_app import users_app

topics_app = typer.Typer(help="Create, list, describe, alter and delete topics.", no_args_is_help=True, cls=Commands)

Topic = Annotated[str, typer.Argument(autocompletion=complete_topic)]
Configs = Annotated[
    list[str] | None, typer.Option("--config", metavar="KEY=VALUE", help="A topic setting. Can be repeated.")
]


def register(app: typer.Typer) -> None:
    """Adds the data commands to the `klamm` command."""
    app.add_typer(topics_app, name="topics")
    app.add_typer(partitions_app, name="partitions")
    app.add_typer(groups_app, name="groups")
    app.add_typer(transactions_app, name="transactions")
    app.add_typer(acls_app, name="acls")
    app.add_typer(users_app, name="users")
    app.add_typer(configs_app, name="configs")
    app.add_typer(features_app, name="features")
    app.command("produce")(produce)
    app.command("consume")(consume)
    app.command("brokers")(brokers)
    app.command("rebalance")(rebalance)
    app.command("backup")(backup)
    app.command("restore")(restore)
    app.command("dump-log")(dump_log)


@topics_app.command("create")
def create_topic(
    name: str,
    partitions: Annotated[
        int | None,
        typer.Option(
            "--partitions", "-p", help="The number of partitions. Default: the cluster-wide default (num.partitions)."
        ),
    ] = None,
    replication_factor: Annotated[
        int | None,
        typer.Option(
            "--replication-factor",
            "-r",
            help="The number of replicas of each partition. Default: 3, or the number of brokers if there are fewer.",
        ),
    ] = None,
    config: Configs = None,
    if_not_exists: Annotated[bool, typer.Option("--if-not-exists", help="Do nothing if the topic exists.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Create a topic."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.create(bootstrap_servers, name, partitions, replication_factor, config or [], if_not_exists, as_json)


@topics_app.command("list")
def list_topics(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List all topics."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.list_all(bootstrap_servers, as_json)


@topics_app.command("describe")
def describe_topics(
    names: Annotated[
        list[str] | None, typer.Argument(help="The topics to show. Default: all.", autocompletion=complete_topic)
    ] = None,
    under_replicated: Annotated[
        bool, typer.Option("--under-replicated-partitions", help="Show only partitions that lack an in-sync replica.")
    ] = False,
    unavailable: Annotated[
        bool, typer.Option("--unavailable-partitions", help="Show only partitions that have no leader.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the partitions, leaders, replicas and settings of topics."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.describe(bootstrap_servers, names or None, under_replicated, unavailable, as_json)


@topics_app.command("offsets")
def topic_offsets(
    names: Annotated[
        list[str] | None, typer.Argument(help="The topics to show. Default: all.", autocompletion=complete_topic)
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the first and the next offset of partitions."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.offsets(bootstrap_servers, names or None, as_json)


@topics_app.command("alter")
def alter_topic(
    name: Topic,
    partitions: Annotated[
        int | None, typer.Option("--partitions", "-p", help="The new number of partitions. It can only grow.")
    ] = None,
    config: Configs = None,
    delete_config: Annotated[
        list[str] | None,
        typer.Option("--delete-config", metavar="KEY", help="Reset a setting to its default. Can be repeated."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Add partitions to a topic, or change its settings."""
    from . import topics as cli_topics

    if partitions is None and not config and not delete_config:
        raise typer.BadParameter("nothing to change; use --partitions, --config or --delete-config")
    with client_errors():
        cli_topics.alter(bootstrap_servers, name, partitions, config or [], delete_config or [])


@topics_app.command("delete")
def delete_topics(
    names: Annotated[list[str], typer.Argument(autocompletion=complete_topic)],
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete topics and all their records."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.delete(bootstrap_servers, names)


def produce(
    topic: Topic,
    file: Annotated[
        Path | None,
        typer.Option(
            "--file",
            "-f",
            exists=True,
            dir_okay=False,
            readable=True,
            help="Read from this file. Default: standard input.",
        ),
    ] = None,
    key_separator: Annotated[
        str | None,
        typer.Option(
            "--key-separator", "-k", help="The text between key and value in each line. Default: records have no key."
        ),
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option("--header", "-H", metavar="NAME=VALUE", help="Add a header to every record. Can be repeated."),
    ] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="Send all records to this partition.")
    ] = None,
    compression: Annotated[str, typer.Option("--compression", "-z", help="none, gzip, snappy, lz4 or zstd.")] = "none",
    acks: Annotated[
        str,
        typer.Option(
            "--acks",
            help="Which replicas must have a record before it counts as written: all in-sync ones (all), the leader "
            "(1) or none (0).",
        ),
    ] = "all",
    transactional: Annotated[
        bool,
        typer.Option(
            "--transactional",
            help="Write all lines in one transaction: consumers with isolation level read_committed see all of them or "
            "none.",
        ),
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Write the lines of a file or of standard input to a topic.

    Each line is one record.
    """
    from . import produce as cli_produce

    if key_separator == "":
        raise typer.BadParameter("the separator cannot be empty", param_hint="--key-separator")
    if transactional and acks not in ("all", "-1"):
        raise typer.BadParameter("--transactional requires --acks all")
    with client_errors():
        cli_produce.produce(
            bootstrap_servers,
            topic,
            file,
            key_separator,
            header or [],
            partition,
            compression,
            acks,
            transactional,
            as_json,
        )


def consume(
    topic: Topic,
    from_beginning: Annotated[
        bool, typer.Option("--from-beginning", "-b", help="Start at the oldest record. The same as --offset earliest.")
    ] = False,
    offset: Annotated[
        str | None,
        typer.Option(
            "--offset",
            "-o",
            help="Where to start: earliest, latest (default), an offset, or -N for the last N records.",
        ),
    ] = None,
    timestamp: Annotated[
        str | None,
        typer.Option("--timestamp", "-t", help="Start at this time: 2026-01-31T12:00:00, or milliseconds since 1970."),
    ] = None,
    partition: Annotated[
        list[int] | None,
        typer.Option("--partition", "-p", min=0, help="Read this partition. Can be repeated. Default: all."),
    ] = None,
    max_messages: Annotated[
        int | None, typer.Option("--max-messages", "-n", min=0, help="Stop after this many records.")
    ] = None,
    exit_at_end: Annotated[
        bool, typer.Option("--exit-at-end", "-e", help="Stop at the last record that exists now.")
    ] = False,
    group: Annotated[
        str | None,
        typer.Option(
            "--group", "-g", help="Read as a member of this consumer group: share its partitions, and commit offsets."
        ),
    ] = None,
    isolation_level: Annotated[
        str,
        typer.Option(
            "--isolation-level",
            help="read_committed leaves out the records of aborted transactions, and waits for the end of open ones. "
            "read_uncommitted prints everything at once.",
        ),
    ] = "read_uncommitted",
    output_format: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            help="How to print a record: %t topic, %p partition, %o offset, %k key, %s value, %T timestamp (ms), %D "
            "time, %h headers, %K key size, %S value size, %e leader epoch, %% percent sign, \\n, \\t. Default: %s\\n",
        ),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Print the records of a topic as they arrive. Press Ctrl-C to stop."""
    from . import consume as cli_consume

    chosen = [
        name
        for name, given in (
            ("--from-beginning", from_beginning),
            ("--offset", offset is not None),
            ("--timestamp", timestamp is not None),
        )
        if given
    ]
    if len(chosen) > 1:
        raise typer.BadParameter(f"{' and '.join(chosen)} cannot be used together")
    if as_json and output_format is not None:
        raise typer.BadParameter("--format and --json cannot be used together")
    if group is not None and (partition or timestamp is not None or offset not in (None, "earliest", "latest")):
        raise typer.BadParameter(
            "--group continues at the committed offsets; it cannot be used with --partition, --timestamp or an offset "
            "number"
        )
    start = cli_consume.parse_start("earliest" if from_beginning else offset, timestamp)
    layout = cli_consume.parse_format(output_format) if not as_json else None
    with client_errors():
        cli_consume.consume(
            bootstrap_servers, topic, partition, start, max_messages, exit_at_end, layout, group, isolation_level
        )


def brokers(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the brokers of the cluster."""
    from . import topics as cli_topics

    with client_errors():
        cli_topics.brokers(bootstrap_servers, as_json)


def dump_log(
    file: Annotated[Path, typer.Argument(exists=True, dir_okay=False, readable=True, help="A segment file (.log).")],
    records: Annotated[bool, typer.Option("--records", "-r", help="Print the records too.")] = False,
    as_json: Json = False,
) -> None:
    """Print and check the record batches in a segment file.

    The exit code is 1 if one is damaged.
    """
    from . import dump_log as cli_dump_log

    with client_errors():
        cli_dump_log.dump(file, records, as_json)
