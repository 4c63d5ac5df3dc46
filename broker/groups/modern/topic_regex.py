"""Regular expressions over topic names, matched by RE2 as in Kafka (KIP-848). The whole name must match.

RE2 never backtracks. With Python's `re`, a single expression such as `(a*)*b` could block the whole broker. RE2 can
still take a millisecond per name if an expression has many repetitions, so its memory and its CPU time are limited.
The limit is on CPU time, not on elapsed time: a busy machine must not refuse what an idle one accepts.
"""

from collections.abc import Iterable
from time import thread_time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import re2

SECONDS_MAX: Final = 0.05
"""CPU time that one expression may take in addition to `_SECONDS_PER_NAME`."""
_SECONDS_PER_NAME: Final = 20e-6
"""Ten times what an ordinary expression needs: it never reaches the limit, however many topics exist."""

_PATTERN_LENGTH_MAX: Final = 10_000
_UNICODE_CLASSES_MAX: Final = 50
"""RE2 takes up to half a millisecond to parse one, such as `\\p{Greek}`."""
_MEMORY_BYTES: Final = 256 * 1024
_MEMORY_BYTES_PER_CHARACTER: Final = 128
"""Enough for a pattern that lists as many long names as fit into it."""


class InvalidTopicRegexError(ValueError):
    """Says what is wrong with the expression."""


class TopicRegex:
    """One expression.

    :raises InvalidTopicRegexError: it is not an expression of RE2, or too large.
    """

    def __init__(self, pattern: str) -> None:
        self._compiled = _compile(pattern)
        self._known: dict[str, bool | None] = {}  # the names of the last call, and whether they match
        self.seconds = 0.0
        """CPU time that the last call of `matching` took beyond the allowance for each name."""

    def matching(self, names: Iterable[str], seconds_max: float = SECONDS_MAX) -> frozenset[str]:
        """Returns the names that match. Only names that the last call did not have are matched again.

        :raises InvalidTopicRegexError: it takes more than `seconds_max`.
        """
        known = {name: self._known.get(name) for name in names}
        unknown = [name for name, matches in known.items() if matches is None]
        started = thread_time() + _SECONDS_PER_NAME * len(unknown)
        self.seconds = 0.0
        for name in unknown:
            known[name] = self._compiled.Match(name) is not None
            # After each name, though the clock takes as long as an ordinary match: a long name can take milliseconds.
            self.seconds = max(0.0, thread_time() - started)
            if self.seconds > seconds_max:
                raise InvalidTopicRegexError("it takes too long to match")
        self._known = known
        return frozenset(name for name, matches in known.items() if matches)


def _compile(pattern: str) -> re2.Set:
    """Compiles a set of one expression. It matches five times as fast as `re2.compile`, which also looks for groups."""
    import re2  # few brokers ever need it

    if len(pattern) > _PATTERN_LENGTH_MAX:
        raise InvalidTopicRegexError(f"it has {len(pattern)} characters; {_PATTERN_LENGTH_MAX} are the most")
    if pattern.count(r"\p") + pattern.count(r"\P") > _UNICODE_CLASSES_MAX:
        raise InvalidTopicRegexError(f"it has more than {_UNICODE_CLASSES_MAX} Unicode classes")
    if r"\C" in pattern:
        raise InvalidTopicRegexError(r"\C is not supported")  # nor is it by Kafka
    options = re2.Options()
    options.max_mem = _MEMORY_BYTES + _MEMORY_BYTES_PER_CHARACTER * len(pattern)
    options.never_capture = True
    options.log_errors = False
    compiled = re2.Set.FullMatchSet(options)
    try:
        compiled.Add(pattern)
    except re2.error:
        raise InvalidTopicRegexError(_fault(pattern, options)) from None
    try:
        compiled.Compile()
    except re2.error:
        raise InvalidTopicRegexError("it is too large once its repetitions are written out") from None
    return compiled


def _fault(pattern: str, options: re2.Options) -> str:
    """Returns what is wrong with a pattern; a set does not say it."""
    import re2

    try:
        re2.compile(pattern, options)
    except re2.error as error:
        return str(error.args[0].decode(errors="replace"))
    return "RE2 does not accept it"
