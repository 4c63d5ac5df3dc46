"""The three events of the campaign. Each begins and ends with one site that serves and one that is down."""

import itertools
import json
import re
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from random import Random
from typing import Final

from klamm.client.structs import SCHEMAS_TOPIC

from campaigns.child_process import ChildProcess
from campaigns.restores.clients import Clients
from campaigns.restores.copier import REFRESH_S
from campaigns.restores.history import SECOND, Disaster, Kind
from campaigns.restores.programs import BALANCES, DEAD_JOBS, DEAD_ORDERS, INVOICES, JOBS, ORDERS, RECEIPTS, now
from campaigns.restores.sites import BACKUP_INTERVAL_S, REGISTRY, Site, wait_until
from campaigns.workload import say

_LAGGING: Final = (INVOICES, JOBS, ORDERS, RECEIPTS, SCHEMAS_TOPIC, f"{JOBS}.ladder", DEAD_JOBS, BALANCES, DEAD_ORDERS)
"""The topics that lag at a failover, in turn. The seed chooses the first."""


class Disasters:
    """Causes the events, and lists those in `past` that may have lost something."""

    def __init__(self, clients: Clients, spare: Site, folder: Path, environment: Mapping[str, str], seed: int) -> None:
        self.past: list[Disaster] = []
        self._clients = clients
        self._spare = spare
        self._folder = folder
        self._environment = environment
        self._random = Random(seed)
        self._lagging_topics = itertools.islice(itertools.cycle(_LAGGING), seed % len(_LAGGING), None)
        self._lagging_file = folder / "lagging"

    def restore(self) -> None:
        """Deletes all disks of the primary between two restore points, and restores it at the same addresses."""
        primary = self._clients.primary
        time.sleep(self._random.uniform(0, BACKUP_INTERVAL_S))
        say("restoring the primary from its bucket")
        primary.kill()
        struck_at = now()
        printed = primary.cluster.restore_from_bucket()
        shown_time = re.findall(r"as it was at (\S+Z)", printed)[0]
        safe_until = int(datetime.fromisoformat(shown_time).timestamp() - 1) * SECOND  # it is shown rounded up
        self.past.append(Disaster(Kind.RESTORE, safe_until, struck_at, now()))
        self._await_recovery()

    def fail_over(self) -> None:
        """Makes the other site a standby, lets one of its topics lag, kills the primary, and promotes the standby."""
        primary = self._clients.primary
        standby = self._spare
        topic = next(self._lagging_topics)
        say(f"failing over to a standby on which {topic} lags")
        standby.become_copy_of(primary)
        with self._copying():
            self._lagging_file.write_text(topic)
            time.sleep(self._random.uniform(2, 3) * REFRESH_S)
            primary.kill()
            struck_at = now()

        asked_at = now()
        statuses = json.loads(standby.attempt("migrate", "status", "--json").stdout)
        safe_until = asked_at - int(max(status["lag_s"] for status in statuses) * SECOND)
        standby.run("migrate", "promote", "--force", "*", "--yes")
        self.past.append(Disaster(Kind.FAILOVER, safe_until, struck_at, now()))
        self._switch_sites()
        self._await_recovery()

    def go_back(self) -> None:
        """Copies the promoted standby to the old primary, and switches to that as planned."""
        source = self._clients.primary
        target = self._spare
        say("going back to the old primary")
        with self._clients.paused():
            target.become_copy_of(source)
            source.cluster.stop_node(REGISTRY)
            # It refuses until the clients' sessions and transactions have timed out, and no delayed job moves.
            promote = ("migrate", "promote", source.as_source, "--quiet-seconds=1", "*")
            wait_until(lambda: target.attempt(*promote).returncode == 0, "the promotion; see commands.log")
            source.kill()
            self._switch_sites()
        self._await_recovery()

    @contextmanager
    def _copying(self) -> Iterator[None]:
        """Runs a copier. The block begins when the standby has caught up."""
        standby = self._spare
        self._lagging_file.write_text("")
        command = [sys.executable, "-P", "-m", "campaigns.restores.copier", str(self._lagging_file)]
        command += ["migrate", "copy", self._clients.primary.as_source, standby.as_target]
        copier = ChildProcess("copier", command, self._folder / "copier.log", {**self._environment, **standby.login})
        try:
            wait_until(lambda: standby.attempt("migrate", "status").returncode == 0, "the copier; see commands.log")
            yield
            assert copier.running_pid(), f"the copier has ended; see {copier.errors}"
        finally:
            copier.kill()

    def _switch_sites(self) -> None:
        self._spare.cluster.start_node(REGISTRY)
        self._clients.primary, self._spare = self._spare, self._clients.primary

    def _await_recovery(self) -> None:
        say("  the cluster serves")
        self._clients.await_progress()
        self._clients.primary.await_healthy()
