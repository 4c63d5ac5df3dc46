"""The names of a segment's files, as in Kafka."""

from typing import Final

LOG_SUFFIX: Final = ".log"
INDEX_SUFFIX: Final = ".index"
TIME_INDEX_SUFFIX: Final = ".timeindex"
TRANSACTION_INDEX_SUFFIX: Final = ".txnindex"
SUMMARY_SUFFIX: Final = ".summary"
DELETED_SUFFIX: Final = ".deleted"
CLEANED_SUFFIX: Final = ".cleaned"
SWAP_SUFFIX: Final = ".swap"
_OFFSET_LIMIT: Final = 2**63 - 2**32  # the offsets within a segment must fit too


def file_name(offset: int, suffix: str) -> str:
    """Returns a file name as Kafka does: twenty digits, so that names sort by offset."""
    return f"{offset:020d}{suffix}"


def offset_named(stem: str) -> int | None:
    """Returns the offset in a name of `file_name`, without its suffix; None for the name of any other file."""
    return int(stem) if len(stem) == 20 and stem.isascii() and stem.isdecimal() and int(stem) < _OFFSET_LIMIT else None
