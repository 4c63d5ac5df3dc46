"""The work of `klamm recover` (see docs/operations/disaster-recovery.md).

It reads the data folders that the configuration files name, and the reports of other machines. The controllers among
these files get the recovered metadata, and are the whole quorum afterwards. The brokers' folders are only read.
"""

import asyncio
import secrets
import sys
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from ...broker.log.errors import LogDirectoryError
from ...controller.config import ControllerConfig
from ...controller.decisions.security import SECRET_BYTES
from ...controller.first_start import ask
from ...controller.first_users import credentials_from
from ...controller.raft.contract import RaftError
from ...controller.raft.durable_files import DiskFiles
from ...controller.recovery.folders import survey_controller, write_recovered
from ...controller.recovery.plan import RecoveryError, plan_recovery
from ...controller.recovery.wording import describe_plan
from ...node.process.file_system import RealFileSystem, write_file_atomically
from ...node.process.system_clock import SystemClock
from ...proto.errors import KafkaConfigurationError
from ...proto.recovery_pb2 import Survey
from .survey import controller_folder, encode_report, load_roles, read_report, survey_brokers


@dataclass(frozen=True, kw_only=True)
class RecoverOptions:
    """What to recover, and how. The help of `klamm recover` explains the options."""

    config_files: Sequence[Path]
    reports: Sequence[Path] = ()
    save_report: str | None = None
    users: Sequence[str] = ()  # values of --add-scram
    users_if_lost: Sequence[str] = ()  # the same, but they are added only if no user is left
    dry_run: bool = False
    is_confirmed: bool = False


def run_recovery(options: RecoverOptions) -> int:
    """Recovers the metadata or saves a report, and prints what happened.

    Returns the exit code: 0 for success, 1 for a refusal, and 2 for a wrong option or configuration.
    """
    try:
        survey, controllers = _read_folders(options.config_files)
        if options.save_report is None:
            _recover(survey, controllers, options)
        else:
            _save(survey, options.save_report)
    except (KafkaConfigurationError, RecoveryError, RaftError, LogDirectoryError, OSError) as error:
        reason = f"{error.filename}: {error.strerror}" if isinstance(error, OSError) and error.filename else error
        print(f"klamm recover: {reason}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1
    return 0


def _read_folders(files: Sequence[Path]) -> tuple[Survey, list[ControllerConfig]]:
    survey = Survey()
    controllers = []
    for file in dict.fromkeys(files):
        try:
            broker, controller = load_roles(file)
        except KafkaConfigurationError as error:
            raise KafkaConfigurationError(f"{file}: {error}") from error
        if broker is not None:
            survey.brokers.extend(survey_brokers(broker, RealFileSystem()))
        if controller is not None:
            survey.controllers.append(survey_controller(controller_folder(controller, DiskFiles())))
            controllers.append(controller)
    return survey, controllers


def _save(survey: Survey, file: str) -> None:
    warning = "Keep the report private and delete it after the recovery: it has password hashes and secret settings."
    if file == "-":
        print(encode_report(survey), end="", flush=True)
        print(warning, file=sys.stderr)
        return
    write_file_atomically(RealFileSystem(), file, encode_report(survey).encode())
    log_count = sum(len(broker.logs) for broker in survey.brokers)
    print(f"Wrote {file}, with {log_count} logs. Only its owner can read it.\n{warning}")


def _recover(survey: Survey, controllers: Sequence[ControllerConfig], options: RecoverOptions) -> None:
    users = credentials_from(options.users)
    if_lost = credentials_from(options.users_if_lost)
    voters = sorted(config.node_id for config in controllers)
    if not voters or len(set(voters)) < len(voters):
        raise RecoveryError(
            "name each controller to recover once with --config. On the machine of a broker alone, use --save-report"
        )
    for path in options.reports:
        survey.MergeFrom(read_report(path))
    plan = plan_recovery(
        survey,
        now_ms=SystemClock().wall_ms(),
        users=users,
        users_if_lost=if_lost,
        secret=secrets.token_bytes(SECRET_BYTES),
    )
    for line in describe_plan(plan, survey, voters):
        print(textwrap.fill(line, 120, initial_indent="* ", subsequent_indent="  ", break_on_hyphens=False))
    if options.dry_run:
        print("Nothing was changed.")
        return
    _require_stopped(controllers)
    if not options.is_confirmed:
        if not _is_confirmed():
            raise RecoveryError("nothing was changed. To recover without being asked, add --yes")
        _require_stopped(controllers)
    name = secrets.token_hex(8)
    write_recovered(plan, [controller_folder(config, DiskFiles()) for config in controllers], name)
    print(f"Recovered. The old files are in set-aside-{name} in each controller's folder.")
    if others := sorted({voter for config in controllers for voter in config.voters} - set(voters)):
        # In this order: started with their old folders, they would form a second quorum.
        print(
            f"The controllers {', '.join(map(str, others))} have no vote any more. Before you start one of them, run "
            "`klamm node format join --set-aside --config FILE` for it. Then start the nodes, and run "
            "`klamm controller add N` for each."
        )
    else:
        print("Now start the nodes.")


def _require_stopped(controllers: Sequence[ControllerConfig]) -> None:
    """Refuses while controllers run.

    Brokers that an old quorum keeps serving would never look for the recovered one.
    """

    async def running() -> list[int]:
        places = {
            address: config.network
            for config in controllers
            for address in (*config.voters.values(), *config.bootstrap)
        }
        responses = await asyncio.gather(*(ask(address, network) for address, network in places.items()))
        return sorted({response.controller_id for response in responses if response is not None})

    if running_ids := asyncio.run(running()):
        raise RecoveryError(
            f"nothing was changed, because these controllers are running: {', '.join(map(str, running_ids))}. "
            "Stop them first; in a cluster of `klamm up`, with `klamm down`"
        )


def _is_confirmed() -> bool:
    try:
        return input("Recover the cluster like this? [y/N] ").strip().lower() in ("y", "yes")
    except EOFError, KeyboardInterrupt:
        print()
        return False
