"""Decides whether a container may format an empty data folder as that of a new controller.

A controller that lost its data must not vote as if it were new (controller/first_start.py). Containers make that easy
to get wrong: their command is the same at each start, and a volume is lost with one wrong option. So:

    one controller        it is new if its broker has no data either; nobody else could remember its votes
    several, and a folder for notes
                          it is new if the folder has no note that it was formatted. The folder is on another volume
                          than the data (compose)
    several, and KLAMM_NEW_QUORUM
                          it is new if that is true, which is for the first start alone
    several, otherwise    it is new if its broker has no data either, and all other voters answer that they have never
                          heard of it. Until they have answered, it waits

In Kubernetes, the last rule applies to any number of controllers, and the pod's sidecar must also have no record that
this one was formatted. If it has, all volumes are lost. The node then leaves its volume free for a restore, and waits.
"""

import asyncio
import logging
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...cluster.security.scram_credential import ScramCredential
from ...controller.config import ControllerConfig
from ...controller.first_users import encode_users
from ...controller.raft.contract import DataFolderError
from ...controller.raft.quorum_folder import MARKER, check_unformatted, format_new
from ...node.monitoring.config import MonitoringConfig
from ...node.monitoring.monitor import Monitor
from ...node.process.folder_owner import META_PROPERTIES
from ..machine.paths import path_exists
from .sidecar_client import SidecarClient
from .zookeeper import FOUND_QUORUM, WAY_OUT

logger = logging.getLogger(__name__)

_FOUND_VOTERS_WAIT_S: Final = 120
"""How long to wait for voters that were found by host name. They may have found a different list, and then never
confirm this one.
"""


@dataclass(frozen=True, slots=True)
class FirstStart:
    """What the variables of the container say about the first start."""

    new_quorum: bool | None = None  # None: ask the other controllers
    notes: Path | None = None
    users: Callable[[], Sequence[ScramCredential]] = tuple  # the users who can log in from the start
    sidecar: Path | None = None  # its socket, in Kubernetes

    async def format_if_new(
        self, config: ControllerConfig, log_dirs: Sequence[Path], monitoring: MonitoringConfig
    ) -> None:
        """Formats the controller's folder if this is its first start. `log_dirs` are those of a broker beside it.

        `monitoring` says where a pod answers its probes while it waits.

        :raises DataFolderError: the other controllers know this one, so it has lost its data; or its volume fails
        """
        try:
            if self.sidecar is None:
                await self._format_if_new(config, log_dirs)
            else:
                await self._format_in_pod(config, log_dirs, monitoring, SidecarClient(self.sidecar))
        except OSError as error:
            raise DataFolderError(
                f"cannot prepare the data of this node: {error}. Give it a volume that user {os.getuid()} may write to"
            ) from None

    async def _format_if_new(self, config: ControllerConfig, log_dirs: Sequence[Path]) -> None:
        folder = config.metadata_log_dir
        note = self.notes and self.notes / f"controller-{config.node_id}-is-formatted"
        if not path_exists(folder / MARKER):
            if not await self._is_new(config, log_dirs, None if note is None else path_exists(note)):
                logger.error(
                    "%s is empty. If this is the first start of a new cluster, start all of its nodes with "
                    "KLAMM_NEW_QUORUM=true, and only this time. If the data is lost, readmit the controller: "
                    'see "The first start of several nodes" in docs/operations/containers.md',
                    folder,
                )
                return
            format_new(folder, config.quorum_id, first_users=encode_users(self.users()))
        if note is not None:  # before the controller votes for the first time
            note.touch()

    async def _format_in_pod(
        self, config: ControllerConfig, log_dirs: Sequence[Path], monitoring: MonitoringConfig, sidecar: SidecarClient
    ) -> None:
        from ...controller.first_start import wait_until_all_have_answered

        folder = config.metadata_log_dir
        monitor = Monitor(monitoring, sidecar)  # without /healthz, Kubernetes would end the pod during a restore
        await monitor.start()
        try:
            if not path_exists(folder / MARKER):
                if _has_data(log_dirs) or not await wait_until_all_have_answered(config, sidecar.may_format):
                    logger.error(
                        "This controller has lost its data. If the others have theirs, run `python -m "
                        'klamm.deploy.image readmit` in this pod, and then delete the pod: see "Lost volumes" in '
                        "docs/operations/kubernetes.md"
                    )
                    return
                format_new(folder, config.quorum_id, first_users=encode_users(self.users()))
            await sidecar.record_formatted()
        finally:
            await monitor.stop()

    async def _is_new(self, config: ControllerConfig, log_dirs: Sequence[Path], is_noted: bool | None) -> bool:
        # It imports gRPC, for which a node first sets variables.
        from ...controller.first_start import check_is_new

        has_no_data = not _has_data(log_dirs)
        if len(config.voters) == 1:
            is_new = has_no_data
        elif is_noted is not None:
            is_new = not is_noted
        elif self.new_quorum is not None:
            is_new = self.new_quorum
        elif has_no_data and config.voters:
            check_unformatted(config.metadata_log_dir)
            return await _wait_for_the_others(config)
        else:
            return False
        if is_new:
            check_unformatted(config.metadata_log_dir)
            await check_is_new(config.node_id, config.voters, config.quorum_id, config.network)
        return is_new


def _has_data(log_dirs: Sequence[Path]) -> bool:
    return any(os.path.exists(log_dir / META_PROPERTIES) for log_dir in log_dirs)


async def _wait_for_the_others(config: ControllerConfig) -> bool:
    from ...controller.first_start import wait_until_all_have_answered

    try:
        async with asyncio.timeout(_FOUND_VOTERS_WAIT_S if config.quorum_id.startswith(FOUND_QUORUM) else None):
            return await wait_until_all_have_answered(config)
    except TimeoutError:
        raise DataFolderError(
            f"the brokers {sorted(config.voters)} did not agree to take the place of their ZooKeeper. Start all of "
            f"them at once with empty volumes, or {WAY_OUT}"
        ) from None
