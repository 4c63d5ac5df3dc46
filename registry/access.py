"""The access check that every route makes before it shows or changes anything."""

from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import Any, Final, Protocol

CALLER: Final = "klamm.caller"
"""The key of the `Caller` in the ASGI scope of a request. It is None if everybody may do everything."""


class Action(StrEnum):
    """What a request does with a subject, or with the registry as a whole."""

    READ = "read"  # schemas, versions, settings; also look-ups and compatibility checks
    WRITE = "write"  # register a schema
    EVOLVE = "evolve"  # needed as well if that adds a version to a subject that has some
    DELETE = "delete"
    CONFIGURE = "configure"  # set or remove a compatibility level or a mode; add a version to a subject with rules


class Access(Protocol):
    """The permissions of callers. Logins are checked in front of the application, which gets the caller in `scope`."""

    async def allowed(
        self, scope: Mapping[str, Any], action: Action, subjects: Collection[str | None]
    ) -> Collection[str | None]:
        """Returns those of the subjects for which the caller of this ASGI request may do this.

        A subject outside the default context is qualified (`:.staging:orders-value`). None stands for the settings of
        the registry or of a whole context.

        :raises RegistryError: the permissions cannot be found out
        """


class _AllowAll:
    async def allowed(
        self, scope: Mapping[str, Any], action: Action, subjects: Collection[str | None]
    ) -> Collection[str | None]:
        return subjects


ALLOW_ALL: Final[Access] = _AllowAll()
