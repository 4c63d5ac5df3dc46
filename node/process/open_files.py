"""The limit of open files, which a node raises for itself, and the parts of it that attackers could take."""

import logging
import resource
from typing import Final

logger = logging.getLogger(__name__)

_OPEN_FILES_OF_MACOS: Final = 10_240
"""Its processes may have no more, though it calls their hard limit unlimited."""

_CONNECTIONS_MIN: Final = 64
_NODE_CONNECTIONS_MIN: Final = 256
"""Enough for a hundred nodes. A large cluster needs more open files anyway."""
_CONNECTIONS_MAX: Final = 1_000_000


def raise_open_files_limit() -> None:
    """Raises the soft limit to the hard one, as the JVM does. The soft one is often 1024, for the sake of programs that
    call select(); a broker needs a descriptor for each segment in use and each connection.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (hard, _OPEN_FILES_OF_MACOS):
        if wanted == soft or (wanted != hard and soft > wanted):
            return
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (ValueError, OSError) as error:
            logger.info("open_files_limit_stays soft=%d wanted=%d error=%s", soft, wanted, error)
        else:
            return


def grpc_connections_max() -> int | None:
    """Returns how many connections a broker accepts for gRPC: a quarter of the open files that it may have.

    None: no limit.

    Attackers look like clients until the login. Without a limit, they could take all descriptors, and the
    logs and the Kafka clients would have none.
    """
    return _part(4, _CONNECTIONS_MIN)


def node_connections_max() -> int | None:
    """Returns how many connections a port for other nodes accepts: a sixteenth of the open files.

    Attackers have no certificate, but they can connect, and then say nothing for a while.
    """
    return _part(16, _NODE_CONNECTIONS_MIN)


def waiting_logins_max() -> int | None:
    """Returns how many Kafka connections may wait for a place to log in, and how many for one to shake hands: an
    eighth.
    """
    return _part(8, _CONNECTIONS_MIN)


def _part(divisor: int, least: int) -> int | None:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return None if soft == resource.RLIM_INFINITY else min(max(least, soft // divisor), _CONNECTIONS_MAX)
