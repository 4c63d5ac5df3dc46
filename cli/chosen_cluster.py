"""Chooses the cluster that a command talks to. The rule is the same for all commands that can reach any cluster.

An option on the command line takes precedence. Otherwise, up to three things can name a cluster: the current profile,
the variable KLAMM_BOOTSTRAP_SERVERS, and the folder .klamm. If they disagree, the command is refused, because a user
who has forgotten one of them would change the wrong cluster. If none names one, it is the SDK's default address.

Commands that start, stop or delete nodes do not use this rule. They act only on their folder.
"""

import os
import shlex
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import typer

from ..base.escaping import listed
from ..client.config import DEFAULT_BOOTSTRAP_SERVERS
from ..client.environment import share_a_broker
from ..client.security import FILE_VARIABLE
from ..deploy.machine.client_settings import settings_path
from ..deploy.machine.errors import ClusterStateError, DeployError
from ..deploy.machine.layout import ClusterLayout
from ..deploy.machine.node_process import ProcessState
from ..deploy.machine.security_files import ADMIN
from ..deploy.machine.standing_cluster import FOLDER_VARIABLE, StandingCluster, default_folder, exists, option_for
from .profile_files import LOCAL, Profile, current_profile, load_profile
from .terminal.output import SERVERS_VARIABLE


class _Source(NamedTuple):
    what: str
    servers: str
    option: str  # the option that selects this cluster
    other_addresses: str = ""


def chosen_cluster(servers: str | None, profile: str | None, folder: Path | None = None) -> Path | str:
    """Returns the cluster that is meant: the folder of a local one, or else the gRPC addresses of its brokers.

    If a profile is meant, clients of this process log in as it says.

    :param servers: the value of --bootstrap-servers
    :param profile: the value of --profile
    :param folder: the value of --folder
    :raises DeployError: different clusters are named, or the profile or the folder that is named has none
    :raises typer.BadParameter: --folder is given together with one of the others
    """
    if folder is not None and (servers is not None or profile is not None):
        raise typer.BadParameter("--folder names a cluster, so it cannot be used with --profile or --bootstrap-servers")
    if folder is not None:
        return _existing(folder)
    if profile not in (None, LOCAL):
        return _use(load_profile(str(profile)), servers)
    if servers is not None:
        return servers  # without the login of the current profile, which is for another address
    name = profile or current_profile()
    if name == LOCAL:
        os.environ.pop(FILE_VARIABLE, None)  # like any profile, it has a login of its own
        return _existing(default_folder(), f"the profile is {LOCAL}, but ")
    return _without_options(None if name is None else load_profile(name))


def chosen_servers(servers: str | None, profile: str | None) -> str:
    """Returns the gRPC addresses of the cluster that is meant. See `chosen_cluster` and `use_running_cluster`."""
    chosen = chosen_cluster(servers, profile)
    return use_running_cluster(chosen).bootstrap_servers if isinstance(chosen, Path) else chosen


def use_running_cluster(folder: Path) -> ClusterLayout:
    """Returns the layout of a local cluster. If it asks for a login, clients of this process log in as its super user.

    :raises ClusterStateError: its state cannot be read, or it is not running (another cluster may use its ports then)
    """
    cluster = StandingCluster.load(folder)
    if not has_running_broker(cluster):
        raise ClusterStateError(
            f"the cluster in {folder} is not running; start it with `klamm up`, or choose another one with "
            "--bootstrap-servers"
        )
    if cluster.layout.is_secure:  # a user's own choice comes first
        os.environ.setdefault(FILE_VARIABLE, str(settings_path(cluster.layout.folder, "klamm", ADMIN)))
    return cluster.layout


def has_running_broker(cluster: StandingCluster) -> bool:
    """Returns True unless all brokers of a local cluster are down."""
    states = cluster.states()
    return any(states[spec.name] is not ProcessState.DOWN for spec in cluster.layout.brokers)


def own_cluster_at(servers: str) -> StandingCluster | None:
    """Returns the cluster in this folder if one of these addresses is its own, whether it is running or not."""
    if not exists(default_folder()):
        return None
    try:
        cluster = StandingCluster.load(default_folder())
    except ClusterStateError:  # the command was given an address, so it must not fail because of the folder
        return None
    own = f"{cluster.layout.bootstrap_servers},{cluster.layout.kafka_bootstrap_servers}"
    return cluster if share_a_broker(servers, own) else None


def _without_options(current: Profile | None) -> Path | str:
    """Chooses among the current profile, the variable and the folder."""
    folder = default_folder()
    variable = os.environ.get(SERVERS_VARIABLE) or None
    sources = [] if variable is None else [_of_variable(variable)]
    if current is not None:
        sources.append(
            _Source(f"the profile {current.name}", current.bootstrap_servers, shlex.join(["--profile", current.name]))
        )
    if sources and exists(folder):
        sources.append(_of_folder(folder))
    if not all(_are_one(*pair) for pair in combinations(sources, 2)):
        lines = (f"{source.what} names {source.servers}. For that one, add `{source.option}`" for source in sources)
        raise DeployError(listed("nothing was done, because it is not clear which cluster you mean:", lines))
    if current is not None:
        return _use(current)
    if variable is not None:
        return variable
    if exists(folder) or os.environ.get(FOLDER_VARIABLE):
        return _existing(folder)
    return DEFAULT_BOOTSTRAP_SERVERS


def _existing(folder: Path, reason: str = "") -> Path:
    """Returns a folder that the user has named. No other cluster may stand in for a missing one."""
    if not exists(folder):
        raise ClusterStateError(
            f"{reason}there is no cluster in {folder}; start one with `klamm up{option_for(folder)}`, or name another "
            "one with --profile or --bootstrap-servers"
        )
    return folder


def _use(profile: Profile, servers: str | None = None) -> str:
    os.environ[FILE_VARIABLE] = str(profile.path)
    return servers or profile.bootstrap_servers


def _of_variable(servers: str) -> _Source:
    return _Source(SERVERS_VARIABLE, servers, f'--bootstrap-servers "${SERVERS_VARIABLE}"')


def _of_folder(folder: Path) -> _Source:
    layout = StandingCluster.load(folder).layout
    what = f"the folder {folder}"
    return _Source(what, layout.bootstrap_servers, f"--profile {LOCAL}", layout.kafka_bootstrap_servers)


def _are_one(source: _Source, other: _Source) -> bool:
    return share_a_broker(f"{source.servers},{source.other_addresses}", f"{other.servers},{other.other_addresses}")
