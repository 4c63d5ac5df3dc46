"""Chooses the cluster that a command talks to. The rule is the same for all commands that can reach any cluster.

An option on the command line takes precedence. Otherwise, up to three things can name a cluster: the current profile,
the variable KLAMM_BOOTSTRAP_SERVERS, and the folder .klamm. If they disagree, the command is refused, because a user
who has forgotten one of them would change the wrong cluster.
"""

from __future__ import annotations

import os
from itertools import combinations
from typing import NamedTuple

from ..client.environment import share_a_broker
from ..client.security import FILE_VARIABLE
from ..deploy.machine.errors import DeployError
from ..deploy.machine.standing_cluster import StandingCluster, exists
from .folder import FOLDER, bootstrap_servers_here
from .profile_files import LOCAL, Profile, current_profile, load_profile
from .terminal.output import SERVERS_VARIABLE


class _Source(NamedTuple):
    what: str
    servers: str
    option: str  # the option that selects this cluster
    other_addresses: str = ""


def chosen_servers(servers: str | None, profile: str | None) -> str | None:
    """Returns the gRPC addresses of the cluster that is meant, or None if nothing names one. See `remote_servers`."""
    return remote_servers(servers, profile) or bootstrap_servers_here()


def remote_servers(servers: str | None, profile: str | None) -> str | None:
    """Returns the addresses of the cluster that is meant; None for the one in this folder, or if nothing names one.
    If a profile is meant, clients of this process log in as it says.

    :param servers: the value of --bootstrap-servers
    :param profile: the value of --profile
    :raises DeployError: different clusters are named, or a profile or the cluster in this folder is missing
    """
    if profile not in (None, LOCAL):
        return _use(load_profile(str(profile)), servers)
    if servers is not None:
        return servers  # without the login of the current profile, which is for another address
    name = profile or current_profile()
    variable = os.environ.get(SERVERS_VARIABLE) or None
    if name == LOCAL and exists(FOLDER):
        os.environ.pop(FILE_VARIABLE, None)  # like any profile, it has a login of its own
        return None
    if name == LOCAL:
        raise DeployError(
            f"the profile is {LOCAL}, but there is no cluster in {FOLDER}; start one with `klamm up`, or name another "
            "one with --profile or --bootstrap-servers"
        )
    current = None if name is None else load_profile(name)
    sources = [] if variable is None else [_of_variable(variable)]
    if current is not None:
        sources.append(_Source(f"the profile {current.name}", current.bootstrap_servers, f"--profile {current.name}"))
    if sources and exists(FOLDER):
        sources.append(_of_folder())
    if not all(_are_one(*pair) for pair in combinations(sources, 2)):
        lines = (f"  {source.what} names {source.servers}. For that one, add `{source.option}`" for source in sources)
        raise DeployError("\n".join(["nothing was done, because it is not clear which cluster you mean:", *lines]))
    return variable if current is None else _use(current)


def _use(profile: Profile, servers: str | None = None) -> str:
    os.environ[FILE_VARIABLE] = str(profile.path)
    return servers or profile.bootstrap_servers


def _of_variable(servers: str) -> _Source:
    return _Source(SERVERS_VARIABLE, servers, f'--bootstrap-servers "${SERVERS_VARIABLE}"')


def _of_folder() -> _Source:
    layout = StandingCluster.load(FOLDER).layout
    what = f"the folder {FOLDER}"
    return _Source(what, layout.bootstrap_servers, f"--profile {LOCAL}", layout.kafka_bootstrap_servers)


def _are_one(source: _Source, other: _Source) -> bool:
    return share_a_broker(f"{source.servers},{source.other_addresses}", f"{other.servers},{other.other_addresses}")
