"""`python -m klamm.deploy.node.recover`: the program behind `klamm recover` (see "Lost controllers" in
docs/operations/troubleshooting.md).

It reads the data folders that the configuration files name, and the reports of other machines. The controllers among
these files get the recovered metadata, and are the whole quorum afterwards. The brokers' folders are only read.

Exit code: 0 done, 1 refused (the message says why and what to do), 2 wrong usage or configuration.
"""

from __future__ import annotations

import argparse
import asyncio
import secrets
import sys
import textwrap
from collections.abc import Sequence
from pathlib import Path

from ...broker.log.errors import LogDirectoryError
from ...cluster.process.file_system import RealFileSystem, write_file_atomically
from ...cluster.security.scram_credential import ScramCredential
from ...controller.config import ControllerConfig
from ...controller.decisions.security import SECRET_BYTES
from ...controller.first_start import ask
from ...controller.first_users import add_option, parse_users
from ...controller.raft.contract import RaftError
from ...controller.raft.durable_files import DiskFiles
from ...controller.recovery.folders import survey_controller, write_recovered
from ...controller.recovery.plan import RecoveryError, plan_recovery
from ...controller.recovery.wording import describe_plan
from ...proto.errors import KafkaConfigurationError
from ...proto.recovery_pb2 import Survey
from .survey import controller_folder, encode_report, load_roles, read_report, survey_brokers


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code."""
    parser = argparse.ArgumentParser(prog="klamm recover", description="Recover the metadata of a cluster.")
    parser.add_argument("--config", type=Path, action="append", required=True, metavar="F", help="the file of a node")
    parser.add_argument("--report", type=Path, action="append", default=[], metavar="F", help="of another machine")
    parser.add_argument("--save-report", metavar="F", help="only write a report; - for standard output")
    parser.add_argument("--dry-run", action="store_true", help="only show the plan")
    parser.add_argument("--yes", action="store_true", help="do not ask")
    add_option(parser)
    parser.add_argument("--if-users-lost", action="append", default=[], metavar="USER", help="added if none is left")
    given = parser.parse_args(arguments)
    try:
        survey, controllers = _read_folders(given.config)
        if given.save_report is not None:
            _save(survey, given.save_report)
            return 0
        users = (parse_users(parser, given.add_scram), parse_users(parser, given.if_users_lost))
        return _recover(survey, controllers, given, *users)
    except (KafkaConfigurationError, RecoveryError, RaftError, LogDirectoryError, OSError) as error:
        reason = f"{error.filename}: {error.strerror}" if isinstance(error, OSError) and error.filename else error
        print(f"klamm recover: {reason}", file=sys.stderr)
        return 2 if isinstance(error, KafkaConfigurationError) else 1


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
    if file == "-":
        print(encode_report(survey), end="")
        return
    write_file_atomically(RealFileSystem(), file, encode_report(survey).encode())
    log_count = sum(len(broker.logs) for broker in survey.brokers)
    print(f"Wrote {file}, with {log_count} logs. Keep it secret: it has login keys.")


def _recover(
    survey: Survey,
    controllers: Sequence[ControllerConfig],
    given: argparse.Namespace,
    users: Sequence[ScramCredential],
    if_lost: Sequence[ScramCredential],
) -> int:
    voters = sorted(config.node_id for config in controllers)
    if not voters or len(set(voters)) < len(voters):
        raise RecoveryError(
            "name each controller to recover once with --config. On the machine of a broker alone, use --save-report"
        )
    for path in given.report:
        survey.MergeFrom(read_report(path))
    plan = plan_recovery(survey, users=users, users_if_lost=if_lost, secret=secrets.token_bytes(SECRET_BYTES))
    for line in describe_plan(plan, survey, voters):
        print(textwrap.fill(line, 120, initial_indent="* ", subsequent_indent="  ", break_on_hyphens=False))
    if given.dry_run:
        print("Nothing was changed.")
        return 0
    _require_stopped(controllers)
    if not given.yes:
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
    return 0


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
    except (EOFError, KeyboardInterrupt):
        print()
        return False


if __name__ == "__main__":
    sys.exit(main())
