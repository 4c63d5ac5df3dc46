"""A spare cluster: while a test uses its cluster, the one for the next test starts.

A spare is started after the first cluster of a program, and after each that is like the one before it. The next
LocalCluster with the same arguments and environment takes it over. There is at most one, and it ends after half a
minute if nobody wants it. Like every cluster it has a reaper, so it does not outlive a program that is killed.

Nothing here runs beside the program's own code, except the timer that ends an unused spare: the nodes get their orders,
and nobody looks at them until they are needed.
"""

import atexit
import contextlib
import os
import subprocess
import tempfile
import threading
from typing import Final, NamedTuple

from .machine.errors import DeployError
from .machine.inherited_state import inherited_state, variables_that_matter
from .machine.node_process import ProcessState, node_command, node_environment
from .owned_cluster import ClusterArguments, OwnedCluster

VARIABLE: Final = "KLAMM_SPARE_CLUSTER"
"""If it is 0, no spare is started."""
UNUSED_SECONDS_MAX: Final = 30.0
_REMOVALS_MAX: Final = 2
"""How many folders may be waiting for their reapers."""


def can_be_spare(arguments: ClusterArguments) -> bool:
    """Returns True unless the moment of the start may matter, because the nodes read the program's files or need new
    certificates.
    """
    values = (*arguments.settings.brokers.values(), *arguments.settings.controllers.values())
    return (
        os.environ.get(VARIABLE) != "0"
        and arguments.data_folder is None
        and arguments.command is node_command
        and not arguments.secure
        and not any("/" in value for value in values)
    )


class _Spare(NamedTuple):
    kind: object
    cluster: OwnedCluster
    expiry: threading.Timer


class SpareCluster:
    """Keeps the spare cluster of this program. Any thread may call it."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._spare: _Spare | None = None
        self._prepared: OwnedCluster | None = None
        self._last_kind: object | None = None
        self._reapers: list[subprocess.Popen[bytes]] = []  # of clusters that have ended
        self._of_parents: list[object] = []

    @property
    def cluster(self) -> OwnedCluster | None:
        """The spare, if there is one."""
        spare = self._spare
        return None if spare is None else spare.cluster

    def take(self, arguments: ClusterArguments, timeout_s: float) -> OwnedCluster | None:
        """Returns the spare with all its nodes ready, or None if there is none that fits and works."""
        with self._lock:
            spare = self._spare
            if spare is None or spare.kind != _kind_of(arguments):
                return None
            self._spare = None
            self._last_kind = spare.kind
            spare.expiry.cancel()
        cluster = spare.cluster
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(_discard, cluster)
            with contextlib.suppress(DeployError, OSError):  # a normal start will show the error if it persists
                cluster.await_ready(timeout_s)
                if all(cluster.processes.state(spec) is ProcessState.RUNNING for spec in cluster.layout.members):
                    on_failure.pop_all()
                    return cluster
        return None

    def prepare(self, arguments: ClusterArguments) -> None:
        """Prepares the spare while a program waits for its first cluster. Call `drop_prepared` in the end."""
        with self._lock:
            if self._last_kind is None and self._prepared is None:
                with contextlib.suppress(DeployError, OSError), contextlib.ExitStack() as on_failure:
                    on_failure.callback(self.drop_prepared)
                    self._prepared = OwnedCluster(arguments)
                    self._prepared.prepare()
                    on_failure.pop_all()

    def drop_prepared(self) -> None:
        """Undoes `prepare`, unless `note_start` has made a spare of it."""
        with self._lock:
            prepared, self._prepared = self._prepared, None
            if prepared is not None:
                _discard(prepared)

    def note_start(self, arguments: ClusterArguments) -> bool:
        """Notes that a cluster has become ready.

        If another like it will probably follow, starts a spare and returns True.
        """
        kind = _kind_of(arguments)
        with self._lock:
            is_likely = self._last_kind in (None, kind)
            self._last_kind = kind
            if not is_likely or (self._spare is not None and self._spare.kind == kind):
                return is_likely
            self.discard()
            # Errors are ignored, because nobody needs the spare yet.
            with contextlib.suppress(DeployError, OSError), contextlib.ExitStack() as on_failure:
                cluster = self._take_prepared(arguments) or OwnedCluster(arguments)
                on_failure.callback(_discard, cluster)
                cluster.order(await_all_brokers=True)
                expiry = threading.Timer(UNUSED_SECONDS_MAX, self._expire, [cluster])
                expiry.name = "klamm-spare-cluster"
                expiry.daemon = True
                expiry.start()
                self._spare = _Spare(kind, cluster, expiry)
                on_failure.pop_all()
            return True

    def _take_prepared(self, arguments: ClusterArguments) -> OwnedCluster | None:
        prepared = self._prepared
        if prepared is None or prepared.arguments != arguments:
            return None
        self._prepared = None
        return prepared

    def close_behind(self, cluster: OwnedCluster) -> None:
        """Ends a cluster, and leaves the removal of its files to its reaper, so that the next test need not wait."""
        reaper = cluster.begin_to_close()
        with self._lock:
            self._reapers = [*(reaper for reaper in self._reapers if reaper.poll() is None), reaper]
            while len(self._reapers) > _REMOVALS_MAX:
                self._reapers.pop(0).wait()

    def discard(self) -> None:
        """Ends the spare."""
        with self._lock:
            spare, self._spare = self._spare, None
            if spare is not None:
                spare.expiry.cancel()
                _discard(spare.cluster)

    def close(self) -> None:
        """Ends the spare, and waits until the files of all clusters that have ended are gone."""
        with self._lock:
            self.discard()
            while self._reapers:
                self._reapers.pop().wait()

    def forget(self) -> None:
        """Drops the spare and the reapers without ending them. A fork of this program calls this, because they belong
        to its parent.
        """
        self._lock = threading.RLock()
        self._of_parents += [self._spare, self._prepared, self._reapers]  # if freed, they would warn that they run
        self._spare = None
        self._prepared = None
        self._reapers = []

    def _expire(self, cluster: OwnedCluster) -> None:
        with self._lock:
            if self.cluster is cluster:
                self.discard()


def _kind_of(arguments: ClusterArguments) -> object:
    """Returns everything that decides what a cluster is like if it starts now."""
    environment = node_environment({})
    inherited = inherited_state(environment) or (variables_that_matter(environment), os.geteuid())
    return arguments, tempfile.gettempdir(), inherited


def _discard(cluster: OwnedCluster) -> None:
    with contextlib.suppress(DeployError, OSError):  # nobody has used it, so nobody can act on an error
        cluster.close()


SPARE: Final = SpareCluster()
"""The spare of this program."""

atexit.register(SPARE.close)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=SPARE.forget)
