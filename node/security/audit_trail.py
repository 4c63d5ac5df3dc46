"""The audit trail: one line in the log for each change and each denial, with the principal, the address and the names.

Every change is logged. But a refused client often asks again, thousands of times a second, and anybody can ask for any
number of names. So the same denial is logged once in a while, and there is a limit for all denials together.
"""

import logging
from collections.abc import Mapping
from typing import Final, NamedTuple

from ...cluster.security.acls import Operation, ResourceType

logger = logging.getLogger(__name__)

QUIET_MS: Final = 10_000
"""The same denial is logged once in this time."""
LINES_MAX: Final = 1_000
"""Denials that are logged in this time. The others are counted."""
_TEXT_LENGTH_MAX: Final = 249
"""The maximum length of a topic name, which is the longest name that can exist."""


class Question(NamedTuple):
    """Whether somebody may do something."""

    principal: str
    host: str
    operation: Operation
    resource_type: ResourceType
    name: str


class AuditTrail:
    """One for each process that decides about access."""

    def __init__(self) -> None:
        self._logged: set[int] = set()  # hashes, because clients choose how long names are
        self._ends_ms = 0  # when everything may be logged again
        self._left_out = 0

    def denied(self, question: Question, now_ms: int) -> None:
        """Logs a denial, unless the same one or too many others were logged recently.

        :param now_ms: monotonic
        """
        if now_ms >= self._ends_ms:
            if self._left_out:
                logger.info("access_denials_not_logged count=%d", self._left_out)
            self._logged = set()
            self._ends_ms = now_ms + QUIET_MS
            self._left_out = 0
        if hash(question) in self._logged:
            return
        if len(self._logged) >= LINES_MAX:
            self._left_out += 1
            return
        self._logged.add(hash(question))
        _log(logging.INFO, "access_denied", question)

    def allowed(self, question: Question) -> None:
        """Logs a permission at level DEBUG, as Kafka does. It helps to find a mistake in the ACLs."""
        if logger.isEnabledFor(logging.DEBUG):
            _log(logging.DEBUG, "access_allowed", question)

    @staticmethod
    def credentials_exported(principal: str, host: str, count: int) -> None:
        """Logs that somebody has read the stored credentials. Always logged: only super users can."""
        logger.info("credentials_exported principal=%s host=%s count=%d", _quoted(principal), host, count)


def log_change(principal: str, host: str, kind: str, fields: Mapping[str, object]) -> None:
    """Logs one change. Without a principal, a node has made it by itself."""
    if logger.isEnabledFor(logging.INFO):
        details = " ".join(
            f"{name}={_quoted(value) if isinstance(value, str) else value}" for name, value in fields.items()
        )
        logger.info("changed principal=%s host=%s what=%s %s", _quoted(principal), host, kind, details)


def _log(level: int, event: str, question: Question) -> None:
    logger.log(
        level,
        "%s principal=%s host=%s operation=%s resource=%s name=%s",
        event,
        _quoted(question.principal),
        question.host,
        question.operation.name,
        question.resource_type.name,
        _quoted(question.name),
    )


def _quoted(text: str) -> str:
    """Returns the text in quotes, so that no name can look like another field of the line."""
    return repr(text if len(text) <= _TEXT_LENGTH_MAX else f"{text[:_TEXT_LENGTH_MAX]}...")
