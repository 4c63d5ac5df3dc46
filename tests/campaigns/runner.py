"""Runs a campaign: a workload, faults and a checker on a cluster of real processes.

Every campaign takes the same steps:

1. Start the cluster, and then the workload.
2. Inject the faults that the seed draws, either overlapping or one at a time.
3. End all faults, and wait until the cluster is healthy.
4. Let the workload finish, shut the nodes down, and let the checker judge.
5. Remove all processes, network namespaces and disks, however the run ended.
"""

import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass

from klamm.deploy.machine.errors import WaitTimeoutError

from campaigns.cluster.cluster import Cluster, ClusterSettings
from campaigns.cluster.guard import guarded
from campaigns.cluster.hosts import Network
from campaigns.faults.injector import Injector, Testbed, describe_error
from campaigns.faults.plan import FaultKind
from campaigns.faults.schedules import OneAtATime, Overlapping
from campaigns.workload import Checker, Options, Report, Workload, say


@dataclass(frozen=True)
class Campaign[W: Workload]:
    """Everything in which one campaign differs from another."""

    summary: str
    cluster: ClusterSettings
    workload: Callable[[Cluster, Options, Report], W]
    faults: Sequence[FaultKind]
    schedule: Overlapping | OneAtATime
    checker: Callable[[W], Checker[W]]
    minutes: float = 1.0
    """The default length, unless `rounds` is set."""
    rounds: int | None = None
    rounds_per_cluster: int | None = None
    """If set, the command splits longer runs over several clusters."""
    workers: int = 4
    pace_ms: float = 30
    """The defaults of the options with these names."""
    prefers_secure: bool = False
    """If True, the cluster is secure unless the options say otherwise."""
    allows_logged_errors: bool = False
    """If False, a traceback or a fatal error in the log of a node fails the run."""

    @property
    def can_be_secure(self) -> bool:
        """True if the campaign can run with TLS, logins and ACLs."""
        return self.prefers_secure or any(kind.is_security_change for kind in self.faults)


def run[W: Workload](campaign: Campaign[W], options: Options) -> Report:
    """Runs the campaign once. An error in any step ends the run, and becomes a problem in the report."""
    report, token = Report(), uuid.uuid4().hex
    with ExitStack() as exits:
        exits.enter_context(guarded(token, options.folder))
        network = Network(campaign.cluster.hosts, loopback=options.loopback or not campaign.cluster.own_hosts)
        exits.callback(network.close)
        say("network: a host for each node" if network.has_links else "network: loopback")
        cluster = Cluster(
            options.folder / "nodes", campaign.cluster, network, token=token, secure=options.secure, s3=options.s3
        )
        exits.callback(cluster.close)
        if campaign.cluster.has_bucket:
            say(f"the S3 server is {options.s3}")
        try:
            cluster.start()
            say(f"the cluster is up, {'with TLS, logins and ACLs' if options.secure else 'without logins'}")
            with closing(campaign.workload(cluster, options, report)) as workload:
                _exercise(campaign, workload)
        except Exception as error:  # noqa: BLE001  # it is reported, together with the state of the cluster
            report.problems.append("\n  status: ".join([describe_error(error), *cluster.status_problems()]))
        if not campaign.allows_logged_errors:
            report.problems += cluster.logged_errors()
    return report


def _exercise[W: Workload](campaign: Campaign[W], workload: W) -> None:
    cluster, report = workload.cluster, workload.report
    checker = campaign.checker(workload)
    workload.start()
    say("the workload has started")
    _inject_faults(campaign, checker)
    say("all faults have ended; waiting until the cluster is healthy")
    try:
        cluster.await_healthy()
    except WaitTimeoutError as error:
        report.problems.append(f"liveness: {error}")  # the checker may still find the reason
    say("finishing the workload")
    workload.finish()
    checker.before_stop()
    say("stopping the nodes")
    report.problems += [f"{name} did not stop in time and was killed" for name in cluster.stop()]
    checker.after_stop()


def _inject_faults[W: Workload](campaign: Campaign[W], checker: Checker[W]) -> None:
    workload = checker.workload
    options, report = workload.options, workload.report
    injector = Injector(Testbed(workload))
    started = time.monotonic()
    try:
        campaign.schedule.run(injector, _possible_faults(campaign, workload), options, checker.after_round)
    except KeyboardInterrupt:
        workload.cluster.abort()  # otherwise faults could wait minutes for their nodes
        raise
    finally:
        injector.heal()
        report.tables.append(injector.table())
        report.problems += injector.problems
    report.fault_seconds = min(options.seconds, time.monotonic() - started)
    if injector.skipped and not injector.done:
        report.problems.append("every fault was skipped")


def _possible_faults[W: Workload](campaign: Campaign[W], workload: W) -> list[FaultKind]:
    """Returns the selected kinds of faults that work on this machine, and prints those that do not."""
    options, possible = workload.options, []
    for kind in campaign.faults:
        if (options.only and kind.name not in options.only) or (kind.is_security_change and not options.secure):
            continue
        if reason := kind.obstacle(workload.cluster):
            say(f"NOT TESTED: {kind.name}: {reason}")
        else:
            possible.append(kind)
    return possible
