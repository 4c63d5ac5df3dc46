"""Says which lines of a load that has stopped are stored, so that its user can send exactly the others again.

They are usually the lines before one number. But each partition has its own batches, so when one of them fails, others
may have written later lines.
"""

from collections.abc import Iterable, Sequence
from itertools import groupby
from tempfile import NamedTemporaryFile
from typing import Final

_RANGES_MAX: Final = 10


def describe_stored_lines(end: int, *, missing: set[int], in_doubt: set[int], skipped: Iterable[int]) -> str:
    """Returns sentences for the user. A long list of lines goes into a temporary file, which they name.

    :param end: the first line that was not sent
    :param missing: the lines that were sent, but are certainly not stored
    :param in_doubt: the lines that were sent without an answer
    :param skipped: the empty lines that are no records
    """
    failed = missing | in_doubt
    first_failed = min(failed, default=end)
    not_stored = failed.union(line for line in skipped if line > first_failed)
    later = [line for line in range(first_failed, end) if line not in not_stored]
    start = "Line 1 is stored" if first_failed == 2 else f"Lines 1 to {first_failed - 1} are stored"
    if not later and not in_doubt:
        return "No line is stored." if first_failed == 1 else f"{start}, and no later one is."
    sentences = [] if first_failed == 1 else [f"{start}."]
    if in_doubt:
        sentences.append(f"These lines may or may not be stored: {_listed(sorted(in_doubt))}.")
    if later:
        sentences.append(f"Of the {'other' if in_doubt else 'later'} lines, only these are stored: {_listed(later)}.")
    else:
        sentences.append("No other line is stored.")
    return " ".join(sentences)


def _listed(lines: Sequence[int]) -> str:
    ranges = []
    for _, run in groupby(enumerate(lines), key=lambda entry: entry[1] - entry[0]):
        first, *rest = (line for _, line in run)
        ranges.append(f"{first} to {rest[-1]}" if rest else str(first))
    if len(ranges) <= _RANGES_MAX:
        return ", ".join(ranges)
    try:
        with NamedTemporaryFile("w", encoding="ascii", prefix="klamm-lines-", suffix=".txt", delete=False) as file:
            file.writelines(f"{line}\n" for line in lines)
    except OSError:  # a container may have no folder to write to, and the list cannot be made again
        return ", ".join(ranges)
    return f"the {len(lines)} listed in {file.name}"
