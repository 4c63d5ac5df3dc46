"""Restores a secure cluster from its bucket, fails over to a lagging standby and goes back, while its clients run on.

Only the seconds that Klamm reports may be lost. Nothing may count as done without its result, and nothing that is
written afterwards may be skipped or misread.
"""

import argparse
import shutil
import sys
import uuid
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from harness.s3_servers import SERVERS, running
from klamm.deploy.machine.reaper import TOKEN_VARIABLE

from campaigns.cluster.cluster import unexpected_errors_in_logs
from campaigns.cluster.guard import PYTHON_PATH, guarded, new_folder
from campaigns.faults.injector import describe_error
from campaigns.restores.checker import Anomaly, check, lost_writes, may_be_lost
from campaigns.restores.clients import Clients
from campaigns.restores.disasters import Disasters
from campaigns.restores.history import SECOND, History
from campaigns.restores.programs import ORDERS
from campaigns.restores.reading import read_history
from campaigns.restores.sites import Site, wait_until
from campaigns.workload import say

_EXAMPLES_MAX: Final = 5


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.restores", description=__doc__)
    parser.add_argument("--restores", type=int, default=10, help="default: 10")
    parser.add_argument("--failovers", type=int, default=10, help="default: 10")
    parser.add_argument("--ways-back", type=int, default=3, help="after this many failovers (default: the first 3)")
    parser.add_argument("--store", choices=("folder", *SERVERS), default="folder", help="default: folder")
    parser.add_argument("--brokers", type=int, default=2, help="at each site (default: 2)")
    parser.add_argument("--seed", type=int, default=0, help="chooses the moments, and the topic that lags first")
    options = parser.parse_args()

    folder = new_folder()
    say(f"the logs and the data are in {folder}, which is kept after a failure")
    try:
        with ExitStack() as exits:
            problems = _run(options, folder, exits)
    except Exception as error:  # noqa: BLE001  # it is reported, together with the errors of the nodes
        problems = [describe_error(error)]
    problems += unexpected_errors_in_logs({str(log.parent): log for log in folder.glob("site-*/*/log.txt")})
    if problems:
        print("FAILED", *problems, sep="\n")
        return 1
    shutil.rmtree(folder)
    say("passed")
    return 0


def _run(options: argparse.Namespace, folder: Path, exits: ExitStack) -> list[str]:
    """Runs the campaign, and returns what the checker has found."""
    token = uuid.uuid4().hex
    environment = {TOKEN_VARIABLE: token, "PYTHONPATH": PYTHON_PATH}
    exits.enter_context(guarded(token, folder))
    primary, standby = _start_sites(options, folder, exits)
    clients = exits.enter_context(closing(Clients(primary, folder, environment)))
    clients.await_progress()
    wait_until(lambda: _has_history_only_in_bucket(primary), "orders that have left the disks")

    disasters = Disasters(clients, standby, folder, environment, options.seed)
    for number in range(max(options.restores, options.failovers)):
        if number < options.restores:
            disasters.restore()
        if number < options.failovers:
            disasters.fail_over()
        if number < min(options.failovers, options.ways_back):
            disasters.go_back()

    say("waiting for the readers, and checking the history")
    clients.finish()
    history = read_history(clients, disasters.past)
    _print_summary(history, clients.restarts)
    return _problems_of(history)


def _start_sites(options: argparse.Namespace, folder: Path, exits: ExitStack) -> tuple[Site, Site]:
    """Returns a primary that is ready for the clients, and a second site that is down."""
    server = None if options.store == "folder" else exits.enter_context(running(options.store, folder / "store"))
    primary, standby = (
        exits.enter_context(closing(Site(folder / name, options.brokers, server.settings(name) if server else {})))
        for name in ("site-a", "site-b")
    )
    primary.cluster.start()
    primary.set_up()
    primary.share_secrets_with(standby)
    standby.cluster.start()
    standby.kill()
    return primary, standby


def _has_history_only_in_bucket(site: Site) -> bool:
    return any(tiers.local_start_offset > 0 for tiers in site.admin.describe_tiers([(ORDERS, 0)]).values())


def _print_summary(history: History, restarts: Counter[str]) -> None:
    lost = list(lost_writes(history))
    for disaster in history.disasters:
        times = [ack.at for _, write_id, ack in lost if may_be_lost(write_id, ack, [disaster])]
        lost_s = (disaster.struck_at - min(times, default=disaster.struck_at)) / SECOND
        reported_s = (disaster.struck_at - disaster.safe_until) / SECOND
        print(f"{disaster.kind}: lost {len(times)} writes of the last {lost_s:.1f} s, and reported {reported_s:.1f} s")

    orders = len(history.acked_orders)
    print(f"acknowledged: {orders} orders, {len(history.acked_jobs)} jobs, {len(history.acked_entries)} transactions")
    for name, results in (("orders", history.invoices), ("jobs", history.job_results)):
        dead = sum(result.cents is None for result in results)
        repeated = len(results) - len({result.id for result in results})
        print(f"results of {name}: {len(results)}, with {dead} dead letters and {repeated} repeats")
    print(f"restarts after an exception: {', '.join(f'{name} {count}' for name, count in restarts.items()) or 'none'}")


def _problems_of(history: History) -> list[str]:
    findings = check(history)
    problems = []
    for anomaly in Anomaly:
        subjects = [finding.subject for finding in findings if finding.anomaly is anomaly]
        if subjects:
            problems.append("\n  ".join((f"{anomaly} ({len(subjects)}):", *subjects[:_EXAMPLES_MAX])))
    if problems:
        problems += map(str, history.disasters)
    return problems


if __name__ == "__main__":
    sys.exit(main())
