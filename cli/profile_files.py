"""Where profiles are kept. A profile is the address of a cluster, and how to connect and log in there.

Each is a file that KLAMM_CLIENT_CONFIG could name, with `bootstrap.servers` and perhaps `registry_url`. Only its
owner can read it.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from ..base.spelling import did_you_mean
from ..base.suggested_command import klamm_command
from ..base.text_files import read_text
from ..client.environment import value_in
from ..deploy.machine.errors import DeployError
from ..deploy.machine.security_files import write_private
from ..proto.errors import KafkaConfigurationError

FOLDER_VARIABLE: Final = "KLAMM_PROFILE_FOLDER"
PROFILE_VARIABLE: Final = "KLAMM_PROFILE"
LOCAL: Final = "local"
"""The name that stands for the cluster in the current folder. It has no file."""

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_SUFFIX: Final = ".properties"
_SERVERS: Final = "bootstrap.servers"
_CURRENT: Final = "current"


class Profile(NamedTuple):
    """A profile that has a file."""

    name: str
    bootstrap_servers: str
    path: Path


def profile_folder() -> Path:
    """Returns KLAMM_PROFILE_FOLDER, or else ~/.config/klamm/profiles, as the XDG Base Directory Specification says."""
    if chosen := os.environ.get(FOLDER_VARIABLE):
        return Path(chosen)
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "klamm", "profiles")


def profile_names() -> list[str]:
    return sorted(path.name.removesuffix(_SUFFIX) for path in profile_folder().glob(f"*{_SUFFIX}"))


def load_profile(name: str) -> Profile:
    """Reads the profile with this name.

    :raises DeployError: there is none with this name, or its file is not UTF-8, has a key twice or has no address
    """
    path = _path(name)
    if not path.is_file():
        hint = did_you_mean(name, {*profile_names(), LOCAL} - {name})
        raise DeployError(f"profile {name!r} does not exist{hint or '; see `klamm profile list`'}")
    try:
        servers = value_in(path, _SERVERS)
    except ValueError as error:
        raise DeployError(str(error)) from None
    if servers:
        return Profile(name, servers, path)
    raise DeployError(f"{path} must have a line such as {_SERVERS}=10.0.0.1:9192")


def create_profile(name: str, bootstrap_servers: str, settings: Mapping[str, str]) -> Profile:
    """Writes the file of a new profile.

    :raises DeployError: the name is taken, or the file could not hold a value
    """
    path = _path(name)
    if name == LOCAL:
        raise DeployError(f"the name {LOCAL!r} stands for the cluster in the current folder; choose another one")
    if path.exists():
        command = klamm_command("profile delete", name)
        raise DeployError(f"profile {name!r} exists; edit {path}, or delete it first: {command}")
    entries = {_SERVERS: bootstrap_servers, **settings}
    for key, value in entries.items():
        if value.splitlines() != [value.strip()]:
            raise DeployError(f"{key} must be one line that neither begins nor ends with a space")
    write_private(path, "".join(f"{key}={value}\n" for key, value in entries.items()))
    return Profile(name, bootstrap_servers, path)


def delete_profile(name: str) -> None:
    """Deletes a profile, even if its file is damaged.

    :raises DeployError: there is none with this name
    """
    if not _path(name).is_file():
        load_profile(name)
    if _stored_profile() == name:
        set_current_profile(None)
    _path(name).unlink()


def current_profile() -> str | None:
    """Returns the name in KLAMM_PROFILE, or else the one that `klamm profile use` was given."""
    return os.environ.get(PROFILE_VARIABLE) or _stored_profile()


def _stored_profile() -> str | None:
    path = profile_folder() / _CURRENT
    # Unlike `Path.is_file`, this is false for a home folder that may not be read, as a service's may be.
    if not os.path.isfile(path):
        return None
    try:
        return read_text(path, KafkaConfigurationError).strip() or None
    except ValueError as error:
        raise DeployError(str(error)) from None


def set_current_profile(name: str | None) -> None:
    if name is None:
        (profile_folder() / _CURRENT).unlink(missing_ok=True)
    else:
        write_private(profile_folder() / _CURRENT, f"{name}\n")


def _path(name: str) -> Path:
    if not _NAME.fullmatch(name):
        raise DeployError(f"{name!r} is not a valid profile name: use up to 64 letters, digits, '.', '_' and '-'")
    return profile_folder() / f"{name}{_SUFFIX}"
