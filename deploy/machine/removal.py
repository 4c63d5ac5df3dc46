"""Implements `klamm clean`, which removes a cluster of `klamm up` with its data, but no other files in its folder.

If the state file cannot be read or was written by another version, this does not mean that the cluster is down. In this
case, its nodes are searched among the running processes, and its folders are recognized by their names.
"""

import contextlib
import json
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from ...base.bucket_url import REPLACED
from ...base.text_files import read_text
from ...proto.errors import KafkaConfigurationError
from . import control_process
from .errors import ClusterStateError
from .git_ignore import remove_git_ignore
from .layout import (
    BROKER,
    BUCKET_FOLDER,
    COMBINED,
    CONFIG_FILE,
    CONTROLLER,
    REGISTRY,
    ClusterLayout,
    is_node_folder,
    local_network,
    stored_cluster_ids,
)
from .node_process import ProcessState
from .node_sockets import remove_sockets
from .quorum_formation import QUORUM_FILES
from .security_files import remove_secrets
from .standing_cluster import LOCK_FILE, StandingCluster, exists, no_cluster, recorded_processes, state_path

_NODE_FOLDER: Final = re.compile(rf"({BROKER}|{CONTROLLER}|{COMBINED}|{REGISTRY})-[1-9][0-9]*")


def remove(folder: Path, *, keeps_bucket: bool = False) -> list[str]:
    """Removes the cluster, and its folder if that is then empty. Returns the names of the files that remain.

    :raises ClusterStateError: there is no cluster of Klamm, or it is running
    """
    folders = removable_folders(folder) - ({folder / BUCKET_FOLDER} if keeps_bucket else set())
    # The bucket goes first, because only the nodes' folders say whose it is.
    return _remove(folder, sorted(folders, key=lambda path: path.name != BUCKET_FOLDER))


def removable_folders(folder: Path) -> set[Path]:
    """Returns the folders of the cluster's nodes, and of its own bucket unless other clusters use that.

    :raises ClusterStateError: as `remove`
    """
    if not exists(folder):
        raise no_cluster(folder)
    try:
        cluster = StandingCluster.load(folder)
    except ClusterStateError as error:
        pids = sorted({*_recorded_pids(folder), *_node_pids(folder)})
        if pids:
            ending = f"kill {' '.join(map(str, pids))}"
            raise ClusterStateError(f"the cluster in {folder} is still running; stop it with `{ending}`") from error
        node_folders = {path for path in folder.iterdir() if _is_node_folder(path)}
        if not node_folders and not any((folder / name).exists() for name in QUORUM_FILES):
            raise ClusterStateError(
                f"{state_path(folder)} is not a file of Klamm, and there is no cluster in {folder}; nothing was deleted"
            ) from error
        return node_folders
    else:
        running = [name for name, state in cluster.states().items() if state is not ProcessState.DOWN]
        if running:
            raise ClusterStateError(f"still running: {', '.join(running)}; stop the cluster first with `klamm down`")
        layout = cluster.layout
        folders = {spec.folder for spec in layout.members}
        if layout.is_rehearsal or (layout.has_own_bucket and not _other_clusters(layout)):
            folders.add(folder / BUCKET_FOLDER)
        return folders


def other_users_of_bucket(folder: Path) -> list[str]:
    """Returns the ids of the other clusters that use this cluster's own bucket, so that `remove` keeps it."""
    try:
        layout = StandingCluster.load(folder).layout
    except ClusterStateError:  # `remove` then takes only the nodes' folders
        return []
    return _other_clusters(layout) if layout.has_own_bucket else []


def _other_clusters(layout: ClusterLayout) -> list[str]:
    """Each cluster has a folder in the bucket. One that was replaced by a take-over no longer uses it."""
    entries = (layout.folder / BUCKET_FOLDER).glob("[!.]*")
    cluster_ids = {path.name for path in entries if path.is_dir() and not (path / REPLACED).exists()}
    return sorted(cluster_ids - stored_cluster_ids(layout))


def check_no_nodes(folder: Path) -> None:
    """Checks that no nodes are running in a folder that has no cluster.

    Somebody may have deleted the folder while the cluster was running. Its nodes would then write into the folders of a
    new cluster in the same place.

    :raises ClusterStateError: such nodes are running
    """
    pids = sorted(_node_pids(folder))
    if pids:
        raise ClusterStateError(
            f"nodes of a deleted cluster in {folder} are still running; stop them with `kill "
            f"{' '.join(map(str, pids))}`"
        )


def _remove(folder: Path, node_folders: Iterable[Path]) -> list[str]:
    """Removes the state file after the data, so that an interrupted removal can be repeated."""
    for path in node_folders:
        if path.is_symlink():
            path.unlink()
        elif is_node_folder(path) or (path.name == BUCKET_FOLDER and path.is_dir()):
            _remove_node(path)
    remove_sockets(local_network(folder))
    remove_secrets(folder)
    (folder / control_process.LOG_FILE).unlink(missing_ok=True)
    state = state_path(folder)
    for path in (*(folder / name for name in QUORUM_FILES), state.with_suffix(".json.new"), state, folder / LOCK_FILE):
        path.unlink(missing_ok=True)
    remove_git_ignore(folder)
    left = sorted(path.name for path in folder.iterdir())
    if not left:
        with contextlib.suppress(OSError):  # it may be the current folder, or in a folder of another user
            folder.rmdir()
    return left


def _remove_node(folder: Path) -> None:
    """Removes the configuration last, because without it the folder would be somebody else's."""
    for path in folder.iterdir():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        elif path.name != CONFIG_FILE:
            path.unlink()
    shutil.rmtree(folder)


def _is_node_folder(path: Path) -> bool:
    return _NODE_FOLDER.fullmatch(path.name) is not None and (path / CONFIG_FILE).is_file()


def _recorded_pids(folder: Path) -> Iterator[int]:
    """Returns the running processes in the state file."""
    with contextlib.suppress(ValueError, KeyError, TypeError, AttributeError):
        state = json.loads(read_text(state_path(folder), KafkaConfigurationError))
        for process in recorded_processes(state, folder).values():
            if process.state() is not ProcessState.DOWN:
                yield process.pid


def _node_pids(folder: Path) -> Iterator[int]:
    """Returns the processes that were started with the configuration of a node in this folder."""
    import psutil  # imported here, because it would slow down every command

    folder = folder.resolve()
    for process in psutil.process_iter(["cmdline", "cwd"]):
        configs = [Path(argument) for argument in process.info["cmdline"] or () if argument.endswith(f"/{CONFIG_FILE}")]
        if configs:
            node_folders = [Path(process.info["cwd"] or "/"), *(config.parent for config in configs)]
            if any(node_folder.resolve().parent == folder for node_folder in node_folders):
                yield process.pid
