"""The notes in which a copier says how far it has come, and the rule for when a copy needs attention. Pure.

A note is the metadata of a committed offset. `klamm migrate status`, the brokers and the console all read it.
"""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from typing import Final

NOTES: Final = "klamm-migrate"
"""The group with the notes. The names of the copier's other groups begin with this, too."""
LAG_MS_MAX: Final = 60_000
NO_COPIER: Final = "nothing copies it. Run `klamm migrate copy`, or look at its output"
_SILENCE_MS_MAX: Final = 60_000
_CAUGHT_UP_MS: Final = 10_000
_TEXT_LENGTH_MAX: Final = 600


@dataclass(slots=True)
class Note:
    """What a copier knows about one partition. Times are in ms since 1970, by its clock."""

    source_end: int = 0
    began_ms: int = 0
    caught_up_ms: int = 0  # when the copy last had all that the source had; 0: never
    cut_ms: int = 0  # when the groups' offsets were read at the source; the copy has all older records
    copier_ms: int = 0  # when a running copier wrote this note; 0: it has ended
    lost: int = 0  # offsets that the source deleted before they were copied
    stopped: str = ""  # why the partition must not be copied any further
    topic_problem: str = ""  # why its topic cannot be copied at the moment
    error: str = ""  # why copying fails at the moment
    copier_problems: str = ""  # with groups, permissions, schemas or topics that it cannot begin; only in a partition 0
    copier_warnings: str = ""  # about what it does not follow; only in a partition 0

    @classmethod
    def decode(cls, text: str) -> Note:
        """Reads a note. Any other text gives an empty one, because other programs can commit for the group."""
        note = cls()
        try:
            stored = json.loads(text)
        except ValueError, RecursionError:
            return note
        for field in fields(cls) if isinstance(stored, dict) else ():
            value = stored.get(field.name)
            is_valid = isinstance(value, str) or (isinstance(value, int) and 0 <= value < 2**63)
            if is_valid and type(value) is type(field.default):
                setattr(note, field.name, value)
        return note

    def encode(self) -> str:
        """Returns the metadata of a commit. Texts are truncated, so that they fit."""
        values = asdict(self)
        for key, value in values.items():
            if isinstance(value, str):
                values[key] = value[:_TEXT_LENGTH_MAX]
        return json.dumps(values, ensure_ascii=False)

    def has_copier(self, now_ms: int) -> bool:
        return now_ms - self.copier_ms < _SILENCE_MS_MAX


def lag_ms(notes: Sequence[Note], now_ms: int) -> int | None:
    """Returns the age of the newest state of the source that these partitions have in full, or None if none."""
    complete_ms = min(max(note.caught_up_ms, note.cut_ms) for note in notes)
    return max(0, now_ms - complete_ms) if complete_ms else None


def state_and_problem(notes: Sequence[Note], now_ms: int, lag_ms_max: int = LAG_MS_MAX) -> tuple[str, str]:
    """Judges a copy by the notes of its partitions. The worst state wins, and the problem is "" if all is well."""
    for note in notes:
        if reason := note.topic_problem or note.stopped:
            return "stopped", reason
    for note in notes:
        if note.error:
            return "failing", note.error
    if not all(note.has_copier(now_ms) for note in notes):
        return "no copier", NO_COPIER

    too_far = f"more than {lag_ms_max / 1000:g} s behind the source"
    if any(now_ms - max(note.began_ms, note.caught_up_ms, note.cut_ms) > lag_ms_max for note in notes):
        return "behind", f"its records are {too_far}"
    if any(now_ms - max(note.began_ms, note.cut_ms) > lag_ms_max for note in notes):
        return "behind", f"its groups are {too_far}, because they wait for other topics or for a transaction"
    if all(note.copier_ms - note.caught_up_ms < _CAUGHT_UP_MS for note in notes):
        return "caught up", ""
    return "copying", ""
