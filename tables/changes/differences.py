"""What a scan or a sink does when it knows that its copy differs from the database."""

from collections.abc import Callable
from typing import Final

from ...schemas.schema import InvalidRecordError
from ..column_warnings import ColumnWarnings

_ADVICE: Final = "Take a new snapshot into a new topic"
_OPTION: Final = "--accept-differences (accept_differences=True)"


class DifferenceError(InvalidRecordError):
    """Some rows of a scan would differ from the database, although no record is bad."""


class Differences:
    """Refuses each known difference, unless the user has accepted them.

    :param error: the class of the error
    """

    def __init__(
        self, warnings: ColumnWarnings, *, are_accepted: bool, error: Callable[[str], Exception] = DifferenceError
    ) -> None:
        self.warnings = warnings
        self._are_accepted = are_accepted
        self._error = error

    def report(self, problem: str | None, *, is_certain: bool = True) -> None:
        """Raises an error for a problem. It only warns if that is accepted, or may be harmless."""
        if problem is None:
            return
        if is_certain and not self._are_accepted:
            raise self._error(f"{problem}. {_ADVICE}, or go on with {_OPTION}")
        self.warnings.warn("Going on although %s", problem)
