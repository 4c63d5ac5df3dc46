"""Shared by all commands: common options, output as tables or JSON, and errors without a stack trace."""

import json
import logging
import os
import re
import shutil
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from textwrap import wrap
from typing import TYPE_CHECKING, Annotated, Any, Final, TextIO, override

import typer

from ... import client
from ...base.escaping import Lines, error_lines, for_styles, printable, with_own_lines
from ...base.spelling import did_you_mean
from ...base.suggested_command import klamm_command
from ...client.process import without_collector
from ...proto.errors import (
    ErrorCode,
    GroupIdNotFoundError,
    KafkaConfigurationError,
    KafkaError,
    NodeNotReadyError,
    UnknownTopicOrPartitionError,
)
from .suggestions import with_cluster
from .table import lay_out_table

if TYPE_CHECKING:
    from ...client.admin import Admin


SERVERS_VARIABLE: Final = "KLAMM_BOOTSTRAP_SERVERS"
PROFILE: Final = "profile"
"""The key of the option --profile in `context.meta`."""
GIVEN_SERVERS: Final = "given_servers"
"""The key in `context.meta` of --bootstrap-servers, as the user typed it."""


def servers_of(context: typer.Context, servers: str | None) -> str | None:
    """Returns the servers that a command should use. The caller of the app can set context.obj to a function that
    chooses them, and takes the values of --bootstrap-servers and --profile.
    """
    context.meta[GIVEN_SERVERS] = servers
    if not callable(context.obj):
        return servers or os.environ.get(SERVERS_VARIABLE) or None
    chosen: str | None = context.obj(servers, context.meta.get(PROFILE))
    return chosen


def _chosen(context: typer.Context, servers: str | None) -> str | None:
    return servers if context.resilient_parsing else servers_of(context, servers)


def _given(context: typer.Context, servers: str | None) -> str | None:
    """Remembers the option without choosing a cluster, so that the command uses the registry of the named one."""
    context.meta[GIVEN_SERVERS] = servers
    return servers


def _servers_option(callback: Callable[..., str | None]) -> Any:
    """Returns the option of all commands that connect to a cluster. Kafka's tools spell it --bootstrap-server."""
    return typer.Option(
        "--bootstrap-servers",
        "--bootstrap-server",
        metavar="HOST:PORT,...",
        callback=callback,
        help="The gRPC addresses of some brokers. Or use --profile NAME. Default: the cluster in .klamm, in "
        f"{SERVERS_VARIABLE} or of the current profile, or else the usual ports of this machine.",
    )


BootstrapServers = Annotated[str | None, _servers_option(_chosen)]
Servers = Annotated[str | None, _servers_option(_given)]
"""The same option for commands that can also work without a connection."""
Json = Annotated[bool, typer.Option("--json", help="Print JSON instead of text. The same as -o json.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask on a terminal.")]

_REQUEST_TIMEOUT_MS = 10_000
_COMMAND = re.compile(r"`[^`]*`|(?<=: )klamm [a-z].*$", re.MULTILINE)
_OUT_OF_RANGE = "Value out of range: "  # what protobuf says
_KEPT_SPACE = "\N{NO-BREAK SPACE}"


class SayOnStderr(logging.Handler):
    """Prints the messages of a logger like the command's own."""

    @override
    def emit(self, record: logging.LogRecord) -> None:
        say(Lines(self.format(record)), sys.stderr)


_WARNINGS: Final = SayOnStderr()
_WARNINGS.setFormatter(logging.Formatter("klamm: warning: %(message)s"))


@contextmanager
def explained_waits() -> Iterator[None]:
    """Explains on standard error why a client waits."""
    logger = logging.getLogger("klamm.client.network.wait_log")
    handler = SayOnStderr(logging.WARNING)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@contextmanager
def client_errors(*, suggests_status: bool = True) -> Iterator[None]:
    """Turns errors into one line and an exit code, without a stack trace: 1 for a failure, 2 for wrong usage.

    :param suggests_status: whether the message of a timeout ends with the advice to run `klamm status`
    """
    logging.getLogger("klamm").addHandler(logging.NullHandler())  # the command prints the error itself
    logging.getLogger("klamm").propagate = False
    logging.getLogger("klamm.schemas.rules").addHandler(_WARNINGS)  # no error tells of rules that a reader skips
    try:
        yield
    except KafkaConfigurationError as error:
        fail(error_lines(error), code=2)
    except KafkaError as error:
        has_advice = suggests_status and error.error_code is ErrorCode.REQUEST_TIMED_OUT
        fail(f"{error}. To check the cluster's health, run: klamm status" if has_advice else error_lines(error))
    except UnicodeError:  # its message would show a part of the text, which may be a password
        fail("an argument, a file or the input is not UTF-8; save or convert it with this encoding", code=2)
    except ValueError as error:
        number = str(error).removeprefix(_OUT_OF_RANGE)
        if number == str(error):
            raise
        fail(f"the number {number} is too large", code=2)
    except BrokenPipeError:
        # The reader of our output has gone (`klamm consume | head`), so nothing may be written at exit either.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        raise typer.Exit(0) from None
    except OSError as error:
        fail(describe_os_error(error))


def describe_os_error(error: OSError) -> str:
    """Returns "FILE: No such file or directory" instead of "[Errno 2] ..."."""
    return f"{error.filename}: {error.strerror}" if error.filename else str(error)


def fail(message: str, *, code: int = 1) -> None:
    """Prints the message on standard error and ends the command.

    :raises typer.Exit: always
    """
    say(Lines(f"klamm: {with_own_lines(message)}"), sys.stderr)
    raise typer.Exit(code)


def cluster_at(bootstrap_servers: str | None) -> str:
    """Names a cluster in a sentence. Every command that deletes uses it in its prompt and in its result."""
    from ...client.config import DEFAULT_BOOTSTRAP_SERVERS

    return f"the cluster at {bootstrap_servers or DEFAULT_BOOTSTRAP_SERVERS}"


def confirm(action: str, bootstrap_servers: str | None, *, yes: bool, details: Iterable[object] = ()) -> None:
    """Asks on a terminal whether to do what cannot be undone, unless `yes` is true. Scripts are not asked.

    :param action: such as "Delete topic orders"
    :param details: lines to show before the question
    :raises typer.Abort: the answer is no
    """
    if not yes and is_interactive():
        for line in details:
            say(str(line), sys.stderr)
        typer.confirm(f"{printable(action)} on {cluster_at(bootstrap_servers)}?", abort=True, err=True)


def say_if_groups_are_hidden(admin: Admin) -> None:
    """Tells the user if a command's look at other groups may have missed some."""
    if not admin.describe_cluster().may_describe_cluster:
        say("Only the groups that you may describe were checked. Describe on the cluster shows all.", sys.stderr)


def is_interactive() -> bool:
    """Returns True if somebody can answer a question."""
    return sys.stdin is not None and sys.stdin.isatty()


def say(text: str, stream: TextIO | None = None) -> None:
    """Prints sentences, by default on standard output. On a terminal, lines break between words, but not inside a
    command that a user may want to copy. A command is at the end, or in backticks. It gets the options with which
    the user has named the cluster. A line break is escaped, unless the text is `Lines`.
    """
    stream = stream or sys.stdout
    text = with_cluster(with_own_lines(text))
    if stream.isatty():
        width = shutil.get_terminal_size().columns
        lines = _COMMAND.sub(lambda command: command[0].replace(" ", _KEPT_SPACE), text).split("\n")
        text = "\n".join(line if len(line) <= width else _broken(line, width) for line in lines)
        text = text.replace(_KEPT_SPACE, " ")
    print(text, file=stream)


def _broken(line: str, width: int) -> str:
    return "\n".join(wrap(line, width, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False))


@contextmanager
def connected_admin(bootstrap_servers: str | None) -> Iterator[Admin]:
    """Yields a connected admin client, and closes it afterwards.

    :raises NodeNotReadyError: no broker answers; at once, not after a timeout
    """
    admin, _ = _connect(bootstrap_servers)
    with admin:
        yield admin


def reachable_servers(bootstrap_servers: str | None) -> str | None:
    """Returns the same servers, or their gRPC addresses if the SDK cannot find those by itself.

    :raises NodeNotReadyError: no broker answers; at once, not after a timeout
    """
    admin, servers = _connect(bootstrap_servers)
    admin.close()
    return servers


def _connect(bootstrap_servers: str | None) -> tuple[Admin, str | None]:
    admin_class = without_collector(lambda: client.Admin)  # it is imported now, which leaves no garbage

    def connect(servers: str | None) -> Admin:
        admin = admin_class(bootstrap_servers=servers, client_id="klamm-cli", request_timeout_ms=_REQUEST_TIMEOUT_MS)
        try:
            admin.check_connection()
        except BaseException:
            admin.close()
            raise
        return admin

    try:
        return connect(bootstrap_servers), bootstrap_servers
    except NodeNotReadyError as error:
        from ...client.config import admin_config
        from ...client.network.kafka_port import grpc_servers

        has_tls = admin_config({"bootstrap_servers": bootstrap_servers}).has_tls
        # The SDK has done this already at a Kafka port that it has recognized. With TLS, or at Apache Kafka, it cannot.
        grpc_addresses = None if bootstrap_servers is None else grpc_servers(bootstrap_servers, has_tls=has_tls)
        if grpc_addresses is None:
            raise NodeNotReadyError(_with_advice(str(error), bootstrap_servers)) from None
    say(f"klamm: {bootstrap_servers} is for Kafka clients; using the gRPC port instead: {grpc_addresses}", sys.stderr)
    return connect(grpc_addresses), grpc_addresses


def _with_advice(message: str, bootstrap_servers: str | None) -> str:
    """Turns the SDK's message that no broker responds into one for users of the command."""
    from ...client.network.cluster_client import SET_TLS

    servers = bootstrap_servers or "HOST:PORT"
    create = klamm_command(
        "profile create", "NAME", options=["--bootstrap-servers", servers, "--ca-file", "FILE", "--user", "USER"]
    )
    return message.replace(SET_TLS, f"create a profile with `{create}`, and use --profile NAME")


@contextmanager
def suggesting(names: Iterable[str], known: Callable[[], Iterable[str]]) -> Iterator[None]:
    """Names the topic or group that does not exist, and a similar one that does. `known` returns all names."""
    try:
        yield
    except (UnknownTopicOrPartitionError, GroupIdNotFoundError) as error:
        existing = set(known())
        for name in names:
            if name not in existing:
                what = "group" if isinstance(error, GroupIdNotFoundError) else "topic"
                raise type(error)(f"{what} {name!r} does not exist{did_you_mean(name, existing)}") from None
        raise


def check_deletion(what: str, names: Sequence[str], known: Callable[[], Iterable[str]]) -> None:
    """Fails if one of several topics or groups is unknown, because the cluster would still delete the others."""
    if len(names) == 1:  # the cluster's own error tells a missing name from a missing permission
        return
    existing = set(known())
    for name in names:
        if name not in existing:
            hint = did_you_mean(name, existing)
            fail(f"nothing was deleted, because {what} {name!r} does not exist or you may not describe it{hint}")


def parse_pairs(pairs: Sequence[str], option: str) -> list[tuple[str, str]]:
    """Reads "KEY=VALUE" texts.

    :raises typer.BadParameter: one has another form
    """
    parsed = []
    for pair in pairs:
        key, separator, value = pair.partition("=")
        if not separator or not key:
            raise typer.BadParameter(f"{pair!r} must have the form KEY=VALUE", param_hint=option)
        parsed.append((key, value))
    return parsed


def print_heading(*parts: object) -> None:
    """Prints the line above a description. A line break in a name does not begin another."""
    print(printable("   ".join(map(str, parts))))


def print_json(content: Any) -> None:
    """Prints one JSON document on standard output."""
    print(json.dumps(content, indent=2, default=str))


def print_table(columns: Sequence[str], rows: Sequence[Sequence[object]], *, title: str | None = None) -> None:
    """Prints a table that fits the width of the terminal, with a dash for None. See `table.py`."""
    table = lay_out_table(columns, rows, terminal_width())
    styled = False if os.environ.get("TERM") == "dumb" else None  # None means "on a terminal"
    for line in (title, *table.header) if title is not None else table.header:
        typer.secho(printable(line), for_styles(sys.stdout), bold=True, color=styled)
    typer.secho(table.rule, for_styles(sys.stdout), dim=True, color=styled)
    print(*table.body, sep="\n", end="\n\n")


@contextmanager
def progress_bar(text: str) -> Iterator[Callable[[float, str], None]]:
    """Shows a bar on standard error if that is a terminal, and yields the function that updates it.

    It takes a share from 0 to 1, and a text.
    """
    if not sys.stderr.isatty():
        yield lambda *_: None
        return
    from rich import progress
    from rich.console import Console

    columns = (
        progress.BarColumn(),
        progress.TaskProgressColumn(),
        "{task.description}",
        progress.TimeRemainingColumn(),
    )
    with progress.Progress(*columns, console=Console(file=for_styles(sys.stderr)), transient=True) as bar:
        task = bar.add_task(printable(text), total=1.0)
        yield lambda share, now: bar.update(task, completed=share, description=printable(now))


def terminal_width() -> int | None:
    """Returns the width of the terminal, or None if standard output is not one."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else None


def without_empty_columns(
    columns: Sequence[str], rows: Sequence[Sequence[object]], optional: Collection[str]
) -> tuple[list[str], list[list[object]]]:
    """Removes those of the optional columns that have no value in any row."""
    kept = [at for at, name in enumerate(columns) if name not in optional or any(row[at] is not None for row in rows)]
    return [columns[at] for at in kept], [[row[at] for at in kept] for row in rows]
