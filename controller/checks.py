"""The list of a controller's checks. Each returns what is wrong now, and need not clear anything.

Some run periodically, and the others whenever the metadata, the controller's role or the verdict on the clocks change.
Events, and what elections find out about partitions and unreachable leaders, are reported where they happen.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Final

from ..cluster.recovery import DENY_EVERYTHING, Recovery
from ..node.links.link_watch import LinkWatch
from ..node.problems import Finding, Problems
from ..node.process.checks import Check, start_checks
from ..node.settings.compared import authorization_entries
from ..proto.problems_pb2 import ProblemKind
from .active_controller import ActiveController
from .config import ControllerConfig
from .disagreements import Disagreements
from .node_clocks import NodeClocks
from .problems import check_disk, check_quorum_size, check_upgrade
from .raft.durable_files import SpareSpace
from .raft.node import RaftNode
from .state_machine import MetadataStateMachine

_SETTINGS_LOST: Final = (
    "The settings of this topic may have been lost with the controllers, so it deletes and compacts nothing. Set "
    "cleanup.policy, retention.ms and retention.bytes again with `klamm topics alter`, and check its other settings."
)
_ACCESS_CLOSED: Final = (
    "ACLs and users may have been lost with the controllers, so only super users may do anything. Check `klamm acls "
    "list` and `klamm users list`, and then remove the entries that deny everything to User:*."
)
_NO_RECOVERY: Final = Recovery()


class ControllerChecks:
    """Lives on the controller's event loop."""

    def __init__(
        self,
        problems: Problems,
        config: ControllerConfig,
        *,
        machine: MetadataStateMachine,
        raft: RaftNode,
        controller: ActiveController,
        link_watch: LinkWatch,
        clocks: NodeClocks,
        spare: SpareSpace | None,
        with_broker: bool,
    ) -> None:
        self._problems = problems
        self._config = config
        self._machine = machine
        self._raft = raft
        self._controller = controller
        self._link_watch = link_watch
        self._is_local = config.network.socket_dir is not None
        # A broker on this machine reports its disks, and a broker in this process publishes the lines about ACLs.
        self._spare = None if with_broker or self._is_local else spare
        own_access = {} if with_broker else authorization_entries(config.authorization)
        self._disagreements = Disagreements(config.published_settings, own_access)
        self._recovery = _NO_RECOVERY  # as of the last check for lost settings
        clocks.on_verdict = lambda: problems.run(clocks.check)

    def start(self) -> list[asyncio.Task[None]]:
        """Starts the periodic checks. The caller must cancel their tasks."""
        checks = [
            Check("link-check", self._link_watch.check, pause_s=1),
            Check("disk-check", self._check_disk, pause_s=30),
        ]
        return start_checks(self._problems, checks)

    def state_changed(self) -> None:
        """Runs the checks that depend on the metadata, on the voters, and on whether this controller is active."""
        self._problems.run(self._check_disagreements)
        self._problems.run(self._check_quorum_size)
        self._problems.run(self._check_closed_access)
        self._problems.run(self._check_upgrade)
        recovery = self._machine.image.recovery if self._controller.is_active else _NO_RECOVERY
        if recovery is not self._recovery:  # it can name thousands of topics
            self._recovery = recovery
            self._problems.run(self._check_lost_settings)

    def _check_disk(self) -> Iterable[Finding]:
        space = None if self._spare is None else self._spare.disk_space()
        if space is None:
            return ()
        return check_disk(
            str(self._config.metadata_log_dir),
            total_bytes=space.total_bytes,
            free_bytes=space.free_bytes,
            was_nearly_full=self._problems.has(ProblemKind.DISK_FILLS_UP),
        )

    def _check_disagreements(self) -> Iterable[Finding]:
        return self._disagreements.check(self._machine.image, is_active=self._controller.is_active)

    def _check_quorum_size(self) -> Iterable[Finding]:
        if self._is_local:  # a local cluster has only one machine anyway
            return ()
        is_only_voter = self._raft.voters.keys() == {self._config.node_id}
        return check_quorum_size(self._machine.image, is_only_voter=is_only_voter)

    def _check_upgrade(self) -> Iterable[Finding]:
        return check_upgrade(self._machine.image) if self._controller.is_active else ()

    def _check_closed_access(self) -> Iterator[Finding]:
        image = self._machine.image
        was_closed = self._controller.is_active and image.recovery.closed_access
        if was_closed and any(entry in image.access_rules.entries for entry in DENY_EVERYTHING):
            yield Finding(ProblemKind.ACCESS_CLOSED, _ACCESS_CLOSED)

    def _check_lost_settings(self) -> Iterator[Finding]:
        for topic in sorted(self._recovery.unset_topics):
            yield Finding(ProblemKind.SETTINGS_LOST, _SETTINGS_LOST, topic)
