"""Checks whether the packages for the schema registry are installed, without importing them."""

from functools import cache
from importlib.util import find_spec
from typing import Final

from ...base.install_advice import install_advice
from .errors import DeployError

_PACKAGES: Final = ("starlette", "uvicorn", "fastavro", "grpc_tools", "jsonschema", "cachetools")


@cache
def has_registry_extra() -> bool:
    """Returns True if a schema registry can be started."""
    return all(map(find_spec, _PACKAGES))


def check_registry_extra() -> None:
    """Checks that a schema registry can be started.

    :raises DeployError: the packages for the schema registry are not installed
    """
    if not has_registry_extra():
        raise DeployError(f"the schema registry needs more packages: {install_advice('klamm[registry]')}")
