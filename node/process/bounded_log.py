"""Log lines that clients can cause. They are bounded, so that an attacker cannot fill the disk."""

import logging
import time
from collections.abc import Callable
from typing import Any, Final, override

LINES_MAX: Final = 100
"""Lines of one log in one interval."""
INTERVAL_SECONDS: Final = 10.0
TRACEBACKS_MAX: Final = 10
"""Records of a library's logger in one interval."""

_logger = logging.getLogger(__name__)


class BoundedLog:
    """Passes lines on to a logger, and says how many it has left out."""

    def __init__(self, logger: logging.Logger, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._logger = logger
        self._monotonic_s = monotonic_s
        self._ends_at = float("-inf")
        self._lines = 0

    def info(self, message: str, *arguments: object) -> None:
        self._log(logging.INFO, message, arguments)

    def warning(self, message: str, *arguments: object) -> None:
        self._log(logging.WARNING, message, arguments)

    def exception(self, message: str, *arguments: object) -> None:
        """Logs an error with the traceback of the exception that is being handled."""
        self._log(logging.ERROR, message, arguments, exc_info=True)

    def _log(self, level: int, message: str, arguments: tuple[object, ...], **options: Any) -> None:
        now = self._monotonic_s()
        if now >= self._ends_at:
            if self._lines > LINES_MAX:
                self._logger.warning("log_lines_left_out count=%d", self._lines - LINES_MAX)
            self._ends_at = now + INTERVAL_SECONDS
            self._lines = 0
        self._lines += 1
        if self._lines <= LINES_MAX:
            self._logger.log(level, message, *arguments, **options)


class BoundedRecords(logging.Filter):
    """Bounds what a library writes to its own logger, such as gRPC a traceback for each damaged request."""

    def __init__(self, library: str, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        """Creates the filter. Add it to a handler. Records of other loggers than `library` pass."""
        super().__init__()
        self._library = library
        self._monotonic_s = monotonic_s
        self._ends_at = float("-inf")
        self._records = 0

    @override
    def filter(self, record: logging.LogRecord) -> bool:
        if record.name != self._library:
            return True
        now = self._monotonic_s()
        if now >= self._ends_at:
            if self._records > TRACEBACKS_MAX:
                _logger.warning("log_lines_left_out of=%s count=%d", self._library, self._records - TRACEBACKS_MAX)
            self._ends_at = now + INTERVAL_SECONDS
            self._records = 0
        self._records += 1
        return self._records <= TRACEBACKS_MAX
