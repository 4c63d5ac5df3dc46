"""Runs a workload on a cluster of real processes, injects faults, and checks that the cluster kept its promises.

The exit code is 1 if a problem was found. A seed repeats the kinds, order and lengths of the faults. It cannot repeat
the timing of real processes, so a fault may hit another node or file the next time.
"""

import argparse
import logging
import math
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from random import Random, SystemRandom
from typing import Any, Final

from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from harness.network.lab import lab_obstacle
from harness.own_network import in_own_network, is_in_own_network
from harness.s3_servers import SERVERS
from klamm.base.build_info import BUILD

from campaigns.bucket.campaign import BUCKET
from campaigns.chaos.campaign import CHAOS
from campaigns.cluster.guard import new_folder, sweep_dead_campaigns
from campaigns.damage.campaign import DAMAGE
from campaigns.django.campaign import DJANGO
from campaigns.queues.campaign import QUEUES
from campaigns.registry.campaign import REGISTRY
from campaigns.runner import Campaign, run
from campaigns.service.campaign import SERVICE
from campaigns.soak.campaign import SOAK
from campaigns.workload import Options, Report

CAMPAIGNS: Final[dict[str, Campaign[Any]]] = {
    "chaos": CHAOS,
    "registry": REGISTRY,
    "queues": QUEUES,
    "service": SERVICE,
    "django": DJANGO,
    "damage": DAMAGE,
    "bucket": BUCKET,
    "soak": SOAK,
}
_PROBLEMS_SHOWN_MAX: Final = 40


def main(argv: list[str]) -> int:
    """Returns the exit code."""
    arguments = _parse(argv)
    campaign = CAMPAIGNS[arguments.campaign]
    if campaign.cluster.own_hosts and not arguments.loopback and not is_in_own_network():
        _restart_in_own_network()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up as after Ctrl-C
    if campaign.rounds_per_cluster and (arguments.rounds or 0) > campaign.rounds_per_cluster:
        return _run_on_several_clusters(argv, arguments, campaign.rounds_per_cluster)
    folder = new_folder()
    for line in sweep_dead_campaigns(folder.parent):
        print(line)
    # The campaign's own clients log warnings during faults, which would drown its output.
    logging.basicConfig(filename=folder / "campaign.log", format="%(asctime)s %(levelname)s %(name)s %(message)s")
    name = f"{arguments.campaign} with seed {arguments.seed} on the {BUILD} build"
    print(f"{name}, commit {_commit()}; its files are in {folder}", flush=True)
    try:
        report = run(campaign, _options(arguments, folder))
    except KeyboardInterrupt:
        print(f"{name} was interrupted; its files are in {folder}")
        return 130
    print(text := _as_text(report))
    if report.problems or arguments.keep:
        (folder / "report.txt").write_text(text, encoding="utf-8")
        print(f"the report, the logs and the data are in {folder}")
    else:
        shutil.rmtree(folder)
    print(f"{name} FAILED with {len(report.problems)} problems" if report.problems else f"{name} passed")
    return 1 if report.problems else 0


def _restart_in_own_network() -> None:
    """Replaces this process with one that can create a lab. Returns only if the machine does not allow that."""
    if reason := lab_obstacle():
        print(f"NOT TESTED: the test network: {reason}", flush=True)
        return
    with suppress(NoKafkaToolsError):  # the workload reports this
        KafkaTools()  # the jars cannot be downloaded from that network
    command = in_own_network([sys.executable, *sys.orig_argv[1:]])
    os.execvp(command[0], command)


def _run_on_several_clusters(argv: list[str], arguments: argparse.Namespace, rounds_per_cluster: int) -> int:
    """Runs this command again for each cluster, with consecutive seeds. Prints the full output only of failures."""

    def passes(seed: int, rounds: int) -> bool:
        command = [sys.executable, "-m", "campaigns", *argv, f"--seed={seed}", f"--rounds={rounds}"]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        print(done.stdout if done.returncode else done.stdout.splitlines()[-1], flush=True)
        return done.returncode == 0

    counts = [min(rounds_per_cluster, left) for left in range(arguments.rounds, 0, -rounds_per_cluster)]
    print(f"{arguments.rounds} rounds on {len(counts)} clusters, from seed {arguments.seed}", flush=True)
    with ThreadPoolExecutor(arguments.clusters) as pool:
        passed = sum(pool.map(passes, range(arguments.seed, arguments.seed + len(counts)), counts))
    print(f"{passed} of {len(counts)} clusters passed")
    return 0 if passed == len(counts) else 1


def _as_text(report: Report) -> str:
    counts = ", ".join(f"{name} {count}" for name, count in sorted(report.counts.items()))
    problems = "\n".join(f"PROBLEM: {problem}" for problem in report.problems[:_PROBLEMS_SHOWN_MAX])
    return "".join(f"\n{part}\n" for part in (*report.tables, counts, problems) if part)


def _commit() -> str:
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty", "--abbrev=12"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip() or "unknown"


def _options(arguments: argparse.Namespace, folder: Path) -> Options:
    return Options(
        seed=arguments.seed,
        folder=folder,
        seconds=math.inf if arguments.rounds else arguments.minutes * 60,
        rounds=arguments.rounds,
        only=arguments.only,
        secure=arguments.secure,
        loopback=arguments.loopback,
        workers=arguments.workers,
        pace_s=arguments.pace_ms / 1000,
        s3=arguments.s3 or sorted(SERVERS)[arguments.seed % len(SERVERS)],
    )


def _parse(argv: list[str]) -> argparse.Namespace:
    """Parses the command line, and fills in the defaults that depend on the campaign or the seed."""
    parser = _parser()
    arguments = parser.parse_args(argv)
    campaign = CAMPAIGNS[arguments.campaign]
    kinds = {kind.name: kind for kind in campaign.faults}
    if unknown := sorted(set(arguments.only) - set(kinds)):
        parser.error(f"{arguments.campaign} has no fault {unknown[0]}; its faults are {', '.join(kinds)}")
    if arguments.secure and not campaign.can_be_secure:
        parser.error(f"{arguments.campaign} cannot run with --secure")
    if arguments.minutes is None and arguments.rounds is None:
        arguments.minutes, arguments.rounds = campaign.minutes, campaign.rounds
    elif (arguments.minutes or arguments.rounds or 0) <= 0:
        parser.error("the length must be greater than 0")
    arguments.workers = campaign.workers if arguments.workers is None else arguments.workers
    arguments.pace_ms = campaign.pace_ms if arguments.pace_ms is None else arguments.pace_ms
    if arguments.secure is None and campaign.prefers_secure:
        arguments.secure = True
    elif arguments.secure is None and arguments.only:
        arguments.secure = any(kinds[name].is_security_change for name in arguments.only)
    elif arguments.secure is None:
        arguments.secure = campaign.can_be_secure and Random(f"{arguments.seed} security").random() < 0.5
    return arguments


def _parser() -> argparse.ArgumentParser:
    listed = "\n".join(
        f"  {name:10}{each.summary} (default: {f'{each.rounds} rounds' if each.rounds else f'{each.minutes:g} min'})"
        for name, each in CAMPAIGNS.items()
    )
    parser = argparse.ArgumentParser(
        prog="python -m campaigns",
        description=f"{__doc__}\ncampaigns:\n{listed}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("campaign", choices=CAMPAIGNS)
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--minutes", type=float, metavar="M", help="inject faults for this long")
    length.add_argument("--rounds", type=int, metavar="N", help="inject this many faults")
    add("--seed", type=int, metavar="S", default=SystemRandom().randrange(10**6), help="default: a random one")
    add("--only", action="append", default=[], metavar="FAULT", help="inject only this kind of fault; can be repeated")
    add("--keep", action="store_true", help="keep the logs and the data even if the run passes")
    add(
        "--secure",
        action=argparse.BooleanOptionalAction,
        help="chaos, soak: use TLS, logins and ACLs; by default, the soak and half of the seeds of chaos do",
    )
    add("--loopback", action="store_true", help="chaos: use no network namespaces, and so break no links")
    add("--workers", type=int, metavar="N", help="chaos, soak: threads for each client library (default: 4 and 2)")
    add("--pace-ms", type=float, metavar="MS", help="chaos, soak: a thread's mean pause (default: 30 and 1000)")
    add("--s3", choices=SERVERS, help="bucket: the S3 server (default: Garage for even seeds, SeaweedFS for odd ones)")
    add("--clusters", type=int, default=4, metavar="N", help="damage: clusters that run at the same time (default: 4)")
    return parser


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
