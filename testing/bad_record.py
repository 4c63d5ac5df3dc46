"""Describes a record that a program does not expect. Pure."""

from dataclasses import dataclass
from typing import Final, Literal, get_args

BadValue = Literal["malformed", "null", "empty", "no_fields"]
BadRecordKind = Literal[BadValue, "duplicate", "aborted"]

HEADER: Final = "klamm-bad-record"
"""Marks such a record, so that the test does not read it as one of its own."""
VALUES: Final[dict[str, bytes | None]] = {
    "malformed": b"\xff{malformed",  # neither UTF-8 nor JSON, nor the format of a schema registry
    "null": None,
    "empty": b"",
    "no_fields": b"{}",
}
"""The values of the bad records. The kinds that are missing here are copies of a good record."""


@dataclass(frozen=True, slots=True)
class BadRecord:
    """One bad record in a topic. Without a topic, it goes into the first one that is seeded.

    :raises ValueError: there is no such kind
    """

    topic: str | None
    kind: BadRecordKind = "malformed"

    def __post_init__(self) -> None:
        if self.kind not in get_args(BadRecordKind):
            raise ValueError(
                f"{self.kind!r} is no kind of bad record; choose from {', '.join(get_args(BadRecordKind))}"
            )

    def as_code(self) -> str:
        """Returns the line that adds it in a test."""
        topic = "None" if self.topic is None else f'"{self.topic}"'
        return f'klamm.bad_record({topic}, "{self.kind}")'
