"""Looks at the bytes of Arrow's binary arrays without copying them."""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

MULTIBYTE_CHARACTER: Final = (
    r"[\xc2-\xdf][\x80-\xbf]"
    r"|(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]"
    r"|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}"
)
"""The pattern for a character of two, three or four bytes in UTF-8 (RFC 3629, section 4)."""


def are_utf8(values: pa.Array) -> pa.BooleanArray:
    """Returns true for each value that is valid UTF-8. Arrow's own check stops at the first that is not."""
    return pc.match_substring_regex(values, rf"\A(?:[\x00-\x7f]|{MULTIBYTE_CHARACTER})*\z")


def content_and_offsets(values: pa.Array) -> tuple[pa.Buffer, Sequence[int]]:
    """Returns an array's buffer, and where each value starts in it. One more offset is the end of the last value."""
    values = values.cast(pa.large_binary())
    _, offset_buffer, content = values.buffers()
    # The array may be a slice. Each offset has 8 bytes.
    offset_bytes = memoryview(offset_buffer)[values.offset * 8 : (values.offset + len(values) + 1) * 8]
    return content, offset_bytes.cast("q")
