"""`klamm migrate ...`: copies Apache Kafka, or another Klamm, with every record at its offset."""

import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ..base.escaping import listed
from ..base.units import parse_size_bytes, shown_value, size_text
from ..base.wording import count_of, time_ago
from ..operations.restored_ends import ends_and_steps
from ..proto.copy_notes import LAG_MS_MAX
from .chosen_registry import RegistryUrl, registry_errors, required_registry, source_registry
from .commands import command_group
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    confirm,
    fail,
    print_json,
    print_table,
    progress_bar,
    reachable_servers,
    say,
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..migration.survey import Migration
    from ..migration.target import Target

commands = command_group()

_FROM = typer.Option(
    "--from", metavar="HOST:PORT,...", help="The source's addresses for Kafka clients. Default: those in --from-config."
)
From = Annotated[str | None, _FROM]
FromConfig = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE", dir_okay=False, help="A client.properties of Kafka's, with the source's TLS and login."
    ),
]
FromRegistry = Annotated[
    str | None,
    typer.Option(
        metavar="URL", help="The source's schema registry. Default: schema.registry.url in --from-config, if it is set."
    ),
]
Topics = Annotated[
    list[str] | None,
    typer.Option(
        "--topic",
        "-t",
        metavar="PATTERN",
        help="Only these topics, such as 'orders-*', and their queues' dead-letter topics. Can be repeated.",
    ),
]
Excluded = Annotated[
    list[str] | None, typer.Option("--exclude", metavar="PATTERN", help="Not these topics. Can be repeated.")
]
WithoutPermissions = Annotated[bool, typer.Option("--without-permissions", help="Leave out ACLs and quotas.")]
Tier = Annotated[
    str | None,
    typer.Option(
        metavar="SIZE",
        help="Tier all copies that are not compacted: keep this much of each partition on disk, such as 1GB, and the "
        "rest in the bucket. Default: tier those that the source tiers.",
    ),
]


@commands.command()
@registry_errors()
def plan(
    context: typer.Context,
    source: From = None,
    from_config: FromConfig = None,
    from_registry: FromRegistry = None,
    topics: Topics = None,
    excluded: Excluded = None,
    without_permissions: WithoutPermissions = False,
    without_keys: Annotated[
        bool, typer.Option("--without-keys", help="Accept that encryption keys stay in the source's registry.")
    ] = False,
    tier: Tier = None,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Show what a copy would do, and change nothing.

    The exit code is 1 if something would not be copied.
    """
    from ..migration import overview

    with _migration(context) as migration:
        copy_plan = overview.plan(migration, without_keys=without_keys)
    if as_json:
        print_json(asdict(copy_plan))
    else:
        rows = []
        for topic in copy_plan.topics:
            size = None if topic.size_bytes is None else size_text(topic.size_bytes)
            settings = ", ".join(f"{name}={shown_value(name, value)}" for name, value in topic.settings.items())
            left_out = ", ".join(topic.left_out_settings)
            rows.append([topic.name, topic.action, topic.partitions, size, settings or None, left_out or None])
        columns = ("topic", "action", "partitions", "size", "settings", "left out")
        print_table(*without_empty_columns(columns, rows, columns[3:]))
        needed = size_text(copy_plan.needed_bytes)
        say(f"The new copies need {needed}. The brokers have {size_text(copy_plan.free_bytes)}.")
        if copy_plan.bucket_bytes:
            say(f"The tiered ones put about {size_text(copy_plan.bucket_bytes)} into the bucket.")
        _say_list("Groups:", copy_plan.groups)
        _say_list("New ACLs:", copy_plan.acls)
        _say_list("New quotas:", copy_plan.quotas)
        if copy_plan.schema_versions:
            say(f"The registry gets {count_of(copy_plan.schema_versions, 'version')} of schemas.")
        _say_list("These users need a new password (`klamm users set USER`):", copy_plan.users_without_password)
        for warning in copy_plan.warnings:
            say(warning)
    _fail_for("these would not be copied:", copy_plan.problems)


@commands.command()
@registry_errors()
def copy(
    context: typer.Context,
    source: From = None,
    from_config: FromConfig = None,
    from_registry: FromRegistry = None,
    topics: Topics = None,
    excluded: Excluded = None,
    without_permissions: WithoutPermissions = False,
    tier: Tier = None,
    once: Annotated[bool, typer.Option("--once", help="End when the copies have all that the source has now.")] = False,
    overwrite: Annotated[
        bool,
        typer.Option("--overwrite", help="With --once: also undo what was changed here in ACLs, quotas and groups."),
    ] = False,
    again: Annotated[
        list[str] | None,
        typer.Option(metavar="TOPIC", help="Delete this copy first, and make a new one. Can be repeated."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
    yes: Yes = False,
) -> None:
    """Copy the source until you stop this command.

    That is records, settings, groups, permissions and schemas. The source is only read, and the copies are read-only
    until they are promoted. After an interruption, run it again.
    """
    from ..migration.copier import Copier, Progress

    if overwrite:
        if not once:
            fail("--overwrite needs --once", code=2)
        confirm("Replace the ACLs, quotas and groups with those of the source", bootstrap_servers, yes=yes)
    if again:
        confirm(f"Delete the copies of {', '.join(again)}", bootstrap_servers, yes=yes)
    with _migration(context) as migration, progress_bar("looking at the source") as show:

        def on_progress(now: Progress) -> None:
            show(now.copied / max(1, now.total), f"{now.partitions_caught_up} of {now.partitions} partitions caught up")

        copier = Copier(migration, _say_aside, on_progress, overwrites=overwrite)
        with suppress(*([] if once else [KeyboardInterrupt])):
            copier.run(once=once, again=again or ())
    last = copier.progress
    if as_json:
        print_json({"offsets": last.copied, "partitions": last.partitions, "problems": copier.problems})
    else:
        say(f"Copied {count_of(last.copied, 'offset')} in {count_of(last.partitions, 'partition')}.")
    _fail_for("the copy is not complete:", [f"{what}: {problem}" for what, problem in copier.problems.items()])


@commands.command()
@registry_errors()
def status(
    context: typer.Context,
    source: From = None,
    from_config: FromConfig = None,
    topics: Topics = None,
    excluded: Excluded = None,
    max_lag: Annotated[
        int, typer.Option(min=0, metavar="SECONDS", help="Fail if a copy is further behind than this.")
    ] = LAG_MS_MAX // 1000,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show how far each topic is copied.

    Without a source, it shows what the copier has last noted. The exit code is 1 if something is not being copied or
    is too far behind, or if the source has got records after a promotion.
    """
    from ..migration import overview
    from ..migration.survey import Selection

    if source or from_config:
        with _migration(context) as migration:
            statuses = overview.status(migration, 1000 * max_lag)
    else:
        with _target(bootstrap_servers) as target:
            statuses = overview.status_without_source(target, Selection(topics or (), excluded or ()), 1000 * max_lag)
    if as_json:
        print_json([asdict(topic) for topic in statuses])
    elif statuses:
        rows = []
        for topic in statuses:
            ago = None if topic.lag_s is None else time_ago(1000 * topic.lag_s)
            groups = ", ".join(topic.waiting_groups)
            rows.append([topic.name, topic.state, topic.lag, ago, topic.lost or None, groups or None])
        columns = ("topic", "state", "lag", "caught up", "deleted before copied", "groups that wait")
        print_table(*without_empty_columns(columns, rows, columns[3:]))
        for warnings in sorted({topic.copier_warnings for topic in statuses} - {""}):
            say(warnings)
    if not statuses:
        fail("there are no copies. To make some, run: klamm migrate copy --from HOST:PORT")
    _fail_for("the copy needs attention:", overview.problems_of(statuses))


@commands.command()
@registry_errors()
def verify(
    context: typer.Context,
    source: From = None,
    from_config: FromConfig = None,
    from_registry: FromRegistry = None,
    topics: Topics = None,
    excluded: Excluded = None,
    without_permissions: WithoutPermissions = False,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Read both clusters, and compare the copies with the source.

    Clients and the copier can go on running. The exit code is 1 if there is a difference.
    """
    from ..migration import verification

    with _migration(context) as migration, progress_bar("comparing offsets and settings") as show:
        report = verification.verify(migration, lambda done, total: show(done / max(1, total), "comparing records"))
    if as_json:
        print_json(asdict(report))
    for warning in report.warnings:
        _say_aside(warning)
    _fail_for("the copies differ from the source:", [*report.differences, *report.changes])
    if not as_json:
        topics_text = f"{count_of(report.topics, 'topic')} with {count_of(report.partitions, 'partition')}"
        say(f"{topics_text} and {count_of(report.groups, 'group')} are equal on both sides.")


@commands.command()
@registry_errors()
def promote(
    context: typer.Context,
    topics: Annotated[list[str], typer.Argument(metavar="TOPIC...", help="Names, or patterns such as 'orders-*'.")],
    source: From = None,
    from_config: FromConfig = None,
    from_registry: FromRegistry = None,
    excluded: Excluded = None,
    without_permissions: WithoutPermissions = False,
    quiet_seconds: Annotated[
        float, typer.Option(min=0, help="For how long the topics must have got no record at the source.")
    ] = 10,
    keep_changes: Annotated[
        bool,
        typer.Option("--keep-changes", help="Accept groups that are further on Klamm, and permissions changed there."),
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="For a lost source: take the copies as they are; abort open transactions.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
    yes: Yes = False,
) -> None:
    """Copy the rest, check it, and let producers write.

    Stop their producers and consumers at the source first. A promoted topic is never copied again.
    """
    from ..migration import promotion
    from ..migration.survey import Selection

    if force:
        confirm(f"Promote {', '.join(topics)} without what the copies lack", bootstrap_servers, yes=yes)
        with _target(bootstrap_servers) as target:
            done = promotion.promote_as_they_are(target, Selection(topics, excluded or ()))
    else:
        with _migration(context) as migration:
            done = promotion.promote(migration, quiet_seconds, _say_aside, keep_changes=keep_changes)
    if as_json:
        print_json(asdict(done))
        return
    if done.ends:
        say(ends_and_steps(done.ends))
    for warning in done.warnings:
        say(warning)
    if done.promoted_before:
        say(f"Already promoted: {', '.join(done.promoted_before)}.")
    if done.promoted:
        say(f"Promoted {', '.join(done.promoted)}. Start their clients with this cluster's addresses.")


def _target(bootstrap_servers: str | None) -> closing[Target]:
    from ..migration.target import Target

    return closing(Target(reachable_servers(bootstrap_servers)))


@contextmanager
def _migration(context: typer.Context) -> Iterator[Migration]:
    """Connects to both sides, with the options that the commands share."""
    from ..kafka_client.client_settings import ClientSettings, read_properties
    from ..migration.source import Source
    from ..migration.survey import Migration, Selection

    given = context.params
    properties = read_properties(given["from_config"])
    if not (servers := given["source"] or properties.get("bootstrap.servers")):
        fail("name the source with --from HOST:PORT, or with bootstrap.servers in the file of --from-config", code=2)
    registries = None
    if "from_registry" in given and (url := given["from_registry"] or properties.get("schema.registry.url")):
        registries = source_registry(url, properties), required_registry(context, given["registry_url"])
    settings = ClientSettings.at(str(servers), properties)
    chosen = Selection(given["topics"] or (), given["excluded"] or ())
    tier_bytes = _parse_tier(given.get("tier"))
    with _target(given["bootstrap_servers"]) as target, closing(Source(settings)) as source:
        yield Migration(source, target, chosen, not given.get("without_permissions"), registries, tier_bytes=tier_bytes)


def _parse_tier(text: str | None) -> int | None:
    try:
        return None if text is None else parse_size_bytes(text)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--tier") from None


def _say_aside(text: str) -> None:
    say(text, sys.stderr)


def _say_list(heading: str, lines: list[str]) -> None:
    if lines:
        say(listed(heading, lines))


def _fail_for(heading: str, lines: list[str]) -> None:
    if lines:
        fail(listed(heading, lines))
