"""Decides which part of an AppendEntries or InstallSnapshot the library gets to see. Pure.

If the previous entry of an append is not the last one in the log, pysyncobj 0.3.17 truncates the follower's log, even
if all entries match. It also applies the leader's commit index to the follower's whole log, whether that matches or
not. Raft (figure 2) says:

* skip entries that the log already has with the same term; truncate it at the first conflict, and never at or below the
  commit index;
* advance the commit index to the leader's, but not past the last entry that this very message proved to match.
"""

from dataclasses import dataclass
from typing import Protocol

from ...base.invariant import invariant
from .contract import Entry


class LogView(Protocol):
    """The follower's log."""

    @property
    def first_index(self) -> int:
        """The index of the first entry kept. Everything up to it is committed."""

    @property
    def last_index(self) -> int:
        """The index of the last entry."""

    def term_at(self, index: int) -> int | None:
        """Returns the term of an entry; None if it is not kept."""


@dataclass(frozen=True, slots=True)
class Append:
    """An AppendEntries. `previous_index` is None if the leader itself no longer has the previous entry."""

    term: int
    commit_index: int
    previous_index: int | None
    previous_term: int
    entries: tuple[Entry, ...]
    admit_learner_id: int = 0

    @property
    def end_index(self) -> int:
        """The index of the last entry that this message covers."""
        return (self.previous_index or 0) + len(self.entries)


@dataclass(frozen=True, slots=True)
class Deliver:
    """Pass this on to the library: everything that it will truncate conflicts, and everything that it adds is new."""

    append: Append


@dataclass(frozen=True, slots=True)
class Response:
    """Nothing must be added or truncated. Holds the response, and the limit of the commit index."""

    next_index: int
    success: bool
    reset: bool
    commit_index: int


def filter_append(append: Append, log: LogView, commit_index: int) -> Deliver | Response:
    """Decides about an AppendEntries of the current term."""
    if append.previous_index is None:
        return Response(log.last_index + 1, success=False, reset=True, commit_index=commit_index)
    safe_commit_index = min(append.commit_index, append.end_index)
    if append.end_index <= commit_index:
        _require_agreement(append, log, commit_index)
        return Response(append.end_index + 1, success=True, reset=False, commit_index=commit_index)
    if append.previous_index <= commit_index:
        # The leader has every committed entry (leader completeness), so those need no check.
        _require_agreement(append, log, commit_index)
        append = _from(append, commit_index, _term_at(log, commit_index))
    held_term = log.term_at(append.previous_index or 0)
    if held_term != append.previous_term:
        return _mismatch(append.previous_index or 0, held_term, log, commit_index)
    for entry in append.entries:
        _, index, term = entry
        held_term = log.term_at(index)
        if held_term is None or held_term != term:
            before = index - 1
            invariant(before >= commit_index, f"entry {index} of term {term} conflicts at or below {commit_index}")
            rest = _from(append, before, _term_at(log, before))
            return Deliver(
                Append(rest.term, safe_commit_index, before, rest.previous_term, rest.entries, rest.admit_learner_id)
            )
    return Response(append.end_index + 1, success=True, reset=False, commit_index=safe_commit_index)


def covers_snapshot(last_index: int, last_term: int, log: LogView, commit_index: int) -> bool:
    """Returns True if the log already has everything in a snapshot up to this entry."""
    return last_index <= commit_index or log.term_at(last_index) == last_term


def _mismatch(previous_index: int, held_term: int | None, log: LogView, commit_index: int) -> Response:
    """Asks for the entries after the last one that may match. That takes one round trip per term, not per entry."""
    if held_term is None:
        return Response(log.last_index + 1, success=False, reset=True, commit_index=commit_index)
    index = previous_index
    while index - 1 > commit_index and log.term_at(index - 1) == held_term:
        index -= 1
    return Response(index, success=False, reset=True, commit_index=commit_index)


def _from(append: Append, previous_index: int, previous_term: int) -> Append:
    """Returns the same append without the entries up to `previous_index`."""
    rest = append.entries[previous_index - (append.previous_index or 0) :]
    return Append(append.term, append.commit_index, previous_index, previous_term, rest, append.admit_learner_id)


def _require_agreement(append: Append, log: LogView, commit_index: int) -> None:
    previous = (b"", append.previous_index or 0, append.previous_term)
    for _, index, term in (previous, *append.entries):
        held_term = log.term_at(index)
        invariant(
            index > commit_index or held_term is None or held_term == term,
            f"committed entry {index} is of term {held_term}; the leader of term {append.term} has it of {term}",
        )


def _term_at(log: LogView, index: int) -> int:
    term = log.term_at(index)
    invariant(term is not None, f"entry {index} is not kept")
    return term or 0
