"""`klamm backup` and `klamm restore`."""

import shlex
from pathlib import Path
from typing import Annotated, Any

import typer

from ..base.escaping import Lines, listed
from ..base.units import parse_duration_ms
from ..base.wording import count_of
from ..deploy.machine.errors import check_operating_system
from ..deploy.machine.standing_cluster import option_for
from ..operations.restored_ends import ends_and_steps
from ..proto.identifiers import WORKERS_MAX
from .arguments import parse_time, reading_option
from .completion import complete_topic
from .folder import FOLDER, Folder
from .terminal.output import PROFILE, BootstrapServers, Servers, client_errors, fail, reachable_servers, say, servers_of

Directory = Annotated[Path, typer.Argument(file_okay=False, help="The directory of the backup.")]
Topics = Annotated[
    list[str] | None,
    typer.Option("--topic", "-t", autocompletion=complete_topic, help="Only this topic. Can be repeated."),
]
WithoutSchemas = Annotated[
    bool, typer.Option("--without-schemas", help="Leave out the schema registry's topic, which --topic includes too.")
]


def _for_bucket(text: str, metavar: str | None, *names: str, **limits: Any) -> Any:
    return typer.Option(*names, metavar=metavar, help=f"Bucket: {text[0].lower()}{text[1:]}", **limits)


def _first_port(purpose: str) -> Any:
    return _for_bucket(f"The local cluster's first port for {purpose}, as in `klamm up`.", "PORT", min=1, max=65335)


def backup(
    directory: Directory,
    topics: Topics = None,
    with_credentials: Annotated[
        bool,
        typer.Option(
            "--with-credentials",
            help="Also save the salted hashes of passwords, so that users can log in after a restore. Only super users "
            "may do this. Keep the directory as safe as the passwords.",
        ),
    ] = False,
    without_schemas: WithoutSchemas = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Copy the content of a cluster into a directory.

    That is topics, schemas, offsets, settings, ACLs and quotas. The next backup
    into the same directory adds only new records. The exit code is 1 if something is missing from the backup.
    """
    import asyncio

    from ..operations.archive.archive import CREDENTIALS
    from ..operations.archive.backup import back_up

    with client_errors():
        settings = _settings(bootstrap_servers) | {"with_schemas": not without_schemas}
        copied = asyncio.run(back_up(directory, topics or (), print, with_credentials=with_credentials, **settings))
    say(f"Copied {count_of(copied.records, 'record')} of {count_of(copied.topics, 'topic')} to {directory}.")
    for topic, earlier in copied.renamed.items():
        say(f"{topic} was created again, or has lost records. The backup keeps the old topic as {earlier}.")
    if copied.deleted and not topics:
        say(f"These topics were deleted during the backup, so it has left them out: {', '.join(copied.deleted)}")
    if copied.afresh:
        say(f"These were copied afresh, because compaction had removed tombstones: {', '.join(copied.afresh)}")
    if with_credentials and not copied.passwords:
        say("No user has a password.")
    elif with_credentials:
        say(f"{directory / CREDENTIALS} has the passwords of {count_of(copied.passwords, 'user')}, as salted hashes.")
    elif (directory / CREDENTIALS).exists():
        say(
            f"{directory / CREDENTIALS} is from an earlier backup, and stays as it is. It lacks passwords that were "
            "changed since then. To renew it, use --with-credentials."
        )
    if copied.manifest_damage:
        say(copied.manifest_damage)
    if copied.repaired:
        say(listed("Files of the backup were damaged or missing. These were copied again:", copied.repaired))
    if copied.secret_settings:
        say(f"These settings hold secrets, so set them again after a restore: {', '.join(copied.secret_settings)}")
    hidden = {"topic": copied.hidden_topics, "group": copied.hidden_groups}
    failures = {
        "the backup lacks what this user may not describe. Grant the permission, or choose topics with --topic:": [
            f"{count_of(count, kind)}: it needs Describe on all {kind}s, and no ACL that denies it"
            for kind, count in hidden.items()
            if count
        ],
        "files of the backup were damaged or missing, and the cluster no longer has these records:": copied.lost,
        "these could not be copied now, but all others were:": copied.skipped,
        "records were deleted before this backup could copy them. Make backups more often than retention deletes:": [
            f"{topic}: {count_of(missed, 'offset')}" for topic, missed in copied.gaps.items()
        ],
    }
    if any(failures.values()):
        fail(Lines("\n".join(listed(heading, lines) for heading, lines in failures.items() if lines)))


def restore(
    context: typer.Context,
    source: Annotated[
        str, typer.Argument(help="The directory of a backup, or the URL of a bucket, such as s3://name/prefix.")
    ],
    topics: Topics = None,
    keep_records: Annotated[
        bool, typer.Option("--keep-records", help="Give the topics no retention, so that old records stay.")
    ] = False,
    with_permissions: Annotated[
        bool,
        typer.Option(
            "--with-permissions",
            help="Bring back ACLs, passwords and quotas into a cluster that is in use, including those that were "
            "revoked since the backup.",
        ),
    ] = False,
    without_schemas: WithoutSchemas = False,
    with_deleted: Annotated[
        bool,
        typer.Option(
            "--with-deleted", help="Also bring back the topics and records that were deleted, as --topic does."
        ),
    ] = False,
    without_acls: Annotated[
        bool, typer.Option("--without-acls", help="Accept a cluster that checks no ACLs, although the backup has some.")
    ] = False,
    fewer_replicas: Annotated[
        bool, typer.Option("--fewer-replicas", help="Accept fewer replicas if the cluster has too few brokers.")
    ] = False,
    use_backup_time: Annotated[
        bool,
        typer.Option(
            "--use-backup-time",
            help="If this machine's clock is before the backup, count new schema ids from the backup.",
        ),
    ] = False,
    allow_expiry: Annotated[
        bool, typer.Option("--allow-expiry", help="Accept that the retention at once deletes all records of a topic.")
    ] = False,
    bootstrap_servers: Servers = None,
    at: Annotated[
        str | None, _for_bucket("The last restore point up to this time, such as 2030-01-31T14:00Z.", "TIME")
    ] = None,
    cluster: Annotated[str | None, _for_bucket("The id of the old cluster, if the bucket has several.", "ID")] = None,
    lists: Annotated[
        bool, _for_bucket("Only show the clusters and the times of their restore points.", None, "--list")
    ] = False,
    check: Annotated[
        bool, _for_bucket("Only read the newest restore point, and exit with 1 unless it is complete.", None, "--check")
    ] = False,
    max_age: Annotated[
        str | None,
        _for_bucket(
            "With --check, exit with 1 if the restore point is older. Default: 25h, unless --at is given.", "DURATION"
        ),
    ] = None,
    rehearse: Annotated[
        bool, _for_bucket("Restore a copy that never writes to the bucket. Read-only keys suffice.", None, "--rehearse")
    ] = False,
    leave_out: Annotated[
        list[str] | None, _for_bucket("A topic whose damaged objects stop the restore. Can be repeated.", "TOPIC")
    ] = None,
    take_over: Annotated[
        bool, _for_bucket("The old cluster is gone for good: the new one may delete its objects.", None, "--take-over")
    ] = False,
    take_over_for: Annotated[str | None, _for_bucket("Only allow that, for a cluster restored earlier.", "ID")] = None,
    config: Annotated[
        list[Path] | None, _for_bucket("The file of a stopped, empty node on this machine. Can be repeated.", "FILE")
    ] = None,
    broker: Annotated[
        list[str] | None, _for_bucket("A broker of the new cluster on another machine. Can be repeated.", "ID[:RACK]")
    ] = None,
    workers: Annotated[
        int | None,
        _for_bucket("The lowest num.workers of those brokers. Default: that of --config.", "N", min=1, max=WORKERS_MAX),
    ] = None,
    join: Annotated[str | None, _for_bucket("On further machines: the id that the first has printed.", "ID")] = None,
    brokers: Annotated[int | None, _for_bucket("The number of brokers of a local cluster. Default: 3.", "N")] = None,
    broker_port: Annotated[int | None, _first_port("gRPC")] = None,
    controller_port: Annotated[int | None, _first_port("controllers")] = None,
    kafka_port: Annotated[int | None, _first_port("Kafka clients")] = None,
    http_port: Annotated[int | None, _first_port("metrics")] = None,
    secure: Annotated[
        bool | None,
        _for_bucket(
            "Whether the local cluster needs TLS and logins. Default: if the old one had users or ACLs.",
            None,
            "--secure/--no-secure",
        ),
    ] = None,
    setting: Annotated[
        list[str] | None, _for_bucket("A setting of the bucket or the local cluster. Can be repeated.", "NAME=VALUE")
    ] = None,
    folder: Folder = FOLDER,
    # Only `LocalCluster.restore_from_bucket` passes these two.
    testing: Annotated[bool, typer.Option("--testing", hidden=True)] = False,
    old_is_down: Annotated[bool, typer.Option("--old-is-down", hidden=True)] = False,
) -> None:
    """Bring back a backup, or a cluster from its bucket.

    Records keep their offsets. If a restore was interrupted, run it again.

    A backup goes into a running cluster. A topic must be missing or empty there, or have the records of this backup.

    A bucket fills stopped, empty nodes: those of --config, or else a local cluster for `klamm up`. See
    docs/operations/disaster-recovery.md.
    """
    ports = (broker_port, controller_port, kafka_port, http_port)
    if max_age is not None and not check:
        fail("--max-age needs --check", code=2)
    directory_options = {
        "keep_records": keep_records,
        "with_permissions": with_permissions,
        "with_deleted": with_deleted,
        "without_acls": without_acls,
        "fewer_replicas": fewer_replicas,
        "use_backup_time": use_backup_time,
        "allow_expiry": allow_expiry,
    }
    if "://" not in source:
        bucket_options = (at, cluster, lists, check, rehearse, leave_out, take_over, take_over_for, join, old_is_down)
        node_options = (config, broker, brokers, secure is not None, setting, testing)
        if any(bucket_options) or any(node_options) or workers or any(ports):
            fail("these options are for a bucket, such as s3://name or file:///path, and not for a backup", code=2)
        servers = servers_of(context, bootstrap_servers)  # only here: a bucket needs no running cluster
        _restore_backup(Path(source), topics, directory_options | {"with_schemas": not without_schemas}, servers)
        return
    if topics or any(directory_options.values()) or without_schemas or bootstrap_servers or context.meta.get(PROFILE):
        fail("a bucket restores the whole cluster; these options are for the directory of a backup", code=2)
    if sum((lists, check, rehearse, take_over or bool(take_over_for))) > 1:
        fail("choose one of --list, --check, --rehearse and --take-over", code=2)
    if check and (leave_out or join):
        fail("--check reads a whole restore point; choose it with --cluster and --at", code=2)
    check_operating_system()
    if config and any(ports):
        fail("the files of --config have the ports of their nodes; the port options are for a local cluster", code=2)
    from ..deploy.node.restore import RestoreOptions, run_restore  # here, because it imports the servers
    from .bucket_restore import restore_local_cluster
    from .up import UpOptions

    options = RestoreOptions(
        url=source,
        config_files=config or (),
        bucket_settings=setting or (),
        old_cluster_id=cluster,
        at_ms=None if at is None else parse_time(at, "--at"),
        left_out_topics=leave_out or (),
        other_brokers=dict(map(_parse_broker, broker or ())),
        other_worker_count=workers,
        join=join,
        list_only=lists,
        check_only=check,
        age_ms_max=None if max_age is None else _parse_age(max_age),
        is_rehearsal=rehearse,
        take_over=take_over,
        take_over_for=take_over_for,
        old_is_down=old_is_down,
        is_testing=testing,
        allows_open=secure is False,
    )
    if config or lists or check or take_over_for:
        raise typer.Exit(run_restore(options))
    if broker or workers or join:
        fail("name the files of the nodes on this machine with --config", code=2)
    restore_local_cluster(options, folder, UpOptions(brokers, None, *ports, combined=False, secure=bool(secure)))
    say(f"Start it with: klamm up{option_for(folder)}")


def _parse_age(text: str) -> int:
    with reading_option("--max-age"):
        return parse_duration_ms(text)


def _parse_broker(text: str) -> tuple[int, str]:
    """Returns the id and the rack in a value of --broker."""
    broker_id, _, rack = text.partition(":")
    if not broker_id.isdecimal() or int(broker_id) >= 2**31:
        raise typer.BadParameter(f"{text!r} must be the id of a broker, such as 2 or 2:rack-b", param_hint="--broker")
    return int(broker_id), rack


def _restore_backup(
    directory: Path, topics: list[str] | None, options: dict[str, bool], bootstrap_servers: str | None
) -> None:
    if directory.is_file():
        raise typer.BadParameter(f"{directory} is a file; give the directory of the backup")
    import asyncio

    from ..operations.archive.restore import restore as bring_back

    with client_errors():
        restored = asyncio.run(bring_back(directory, topics or (), print, **options, **_settings(bootstrap_servers)))
    say(
        f"Restored {count_of(restored.records, 'record')} in {count_of(restored.topics, 'topic')}, "
        f"{count_of(restored.groups, 'group')}, {count_of(restored.acls, 'ACL')}, "
        f"{count_of(restored.quotas, 'quota')} and {count_of(restored.passwords, 'password')}."
    )
    if restored.ends:
        say(ends_and_steps(restored.ends))
    if restored.deleted:
        say(listed("These were left out, because they had been deleted at the last backup:", restored.deleted))
        say(
            "To bring them back, name the topic with --topic, or use --with-deleted for all. First delete a topic "
            "that was restored without its older records."
        )
    if restored.moved:
        say(listed("These groups do not continue with the records that they would have read:", restored.moved))
    if restored.permissions_back:
        say(listed("These permissions were restored:", restored.permissions_back))
    if restored.permissions_left_out:
        say(listed("These were left out, because they may have been revoked:", restored.permissions_left_out))
        say("ACLs among them do not protect the restored topics. To restore all, rerun this with --with-permissions.")
    if restored.users:
        say(
            f"The backup has no passwords of {', '.join(restored.users)}. Set new ones with: klamm users set USER",
        )
    for warning in restored.unknown_authors:
        say(warning)
    if restored.settings_refused:
        say(listed("The cluster has refused these settings of the backup:", restored.settings_refused))
    if restored.settings_left_out:
        pairs = [f"{name}={value}" for name, value in sorted(restored.settings_left_out.items())]
        say(
            "This cluster has topics, or ACLs that may hide some, so its cluster-wide settings were not changed. To "
            f"give all topics those of the backup, run: klamm configs alter {shlex.join(pairs)}"
        )
    if restored.expiring:
        say("The retention deletes these at once, except for those that share a segment with newer records:")
        for topic, (expired, total) in restored.expiring.items():
            say(f"  {topic}: {expired} of {count_of(total, 'record')}")
    if restored.expired:
        say(f"Retention has deleted records of {', '.join(restored.expired)}.")
    if restored.expiring or restored.expired:
        say("To get all of them back, delete the topic, and restore it with --keep-records.")
    if restored.may_lack_deletions:
        say(
            f"In {', '.join(restored.may_lack_deletions)}, deleted keys may have come back: the backup has "
            "records whose tombstones were removed before it could copy them."
        )
    if restored.has_old_offsets:
        say("The last backup has not saved the offsets of groups. They are those of an earlier one, if there was one.")
    counts = {"topic": restored.hidden_topics, "group": restored.hidden_groups}
    hidden = " and ".join(count_of(count, kind) for kind, count in counts.items() if count)
    if hidden:
        say(f"The last backup lacks {hidden} that its user could not describe. It needs Describe on all of them.")
    if restored.lack_files:
        say(f"The directory has lost files of {', '.join(restored.lack_files)}, so records are missing.")
    if restored.manifest_damage:
        say(restored.manifest_damage)
    if restored.left_out:
        say(listed("The backup is damaged. These were left out:", restored.left_out))
        say("A transaction that had records there has come back without them. No aborted record is in a backup.")
        say("To get them from a repaired backup, delete the topic first.")
    if restored.incomplete:
        say(
            f"The last backup of {', '.join(restored.incomplete)} was not finished, so the newest records may be "
            "missing. Groups that had read further begin after the last record."
        )
    if restored.groups_refused:
        fail(listed("These groups could not be restored:", restored.groups_refused))
    if restored.acls_left_out:
        say(
            f"Left out {count_of(restored.acls_left_out, 'ACL')}, because this cluster does not check any. "
            "To get them back, set authorizer.class.name for all nodes, and run this again with --with-permissions."
        )
    if restored.incomplete or restored.lack_files or restored.left_out or restored.has_old_offsets or hidden:
        fail("The backup is not complete. If its cluster is still there, back it up again")
    if restored.lack_oldest:
        fail(
            f"the oldest records of {', '.join(restored.lack_oldest)} were not restored, because they cannot be added "
            "to a topic that exists. Delete the topic, and run this again"
        )


def _settings(bootstrap_servers: str | None) -> dict[str, Any]:
    servers = reachable_servers(bootstrap_servers)
    return {} if servers is None else {"bootstrap_servers": servers}
