"""Reads the text files that users write: any text, a password, and plain `key=value` lines.

Each caller names the exception by which it reports bad input, and gets that with a message for the user.
Java's properties, which have escapes and continued lines, are in `node/settings/node_config.py`.
"""

import io
import os
from typing import BinaryIO, Final, NamedTuple

PASSWORD_LENGTH_MAX: Final = 4096


class Setting(NamedTuple):
    """A line of a file with plain `key=value` lines."""

    line_number: int
    key: str
    value: str | None
    """None if the line has no equals sign."""


def read_text(path: str | os.PathLike[str], error: type[ValueError]) -> str:
    """Returns the text of a file in UTF-8, without a byte order mark, and with "\\n" at the ends of its lines.

    :raises OSError: it cannot be read
    :raises error: it is not UTF-8
    """
    with open(path, "rb") as file:
        return decode_text(file.read(), os.fspath(path), error)


def decode_text(data: bytes, source: str, error: type[ValueError]) -> str:
    """Like `read_text`, for bytes from elsewhere. An error names `source`, such as "standard input".

    :raises error: they are not UTF-8
    """
    try:
        return io.TextIOWrapper(io.BytesIO(data), encoding="utf-8-sig").read()
    except UnicodeDecodeError:  # its message would quote a byte, which may belong to a password
        raise error(f"{source} is not text in UTF-8; save it as UTF-8") from None


def read_password(path: str | os.PathLike[str], error: type[ValueError]) -> str:
    """Returns the first line of a file. Spaces belong to the password.

    :raises OSError: the file cannot be read
    :raises error: it is not UTF-8, or the line is empty or too long
    """
    with open(path, "rb") as file:
        return read_password_from(file, os.fspath(path), error)


def read_password_from(stream: BinaryIO, source: str, error: type[ValueError]) -> str:
    """Like `read_password`, for the next line of a stream. An error names `source`, such as "standard input".

    :raises error: the line is not UTF-8, is empty, or is too long
    """
    bytes_max = 4 * (PASSWORD_LENGTH_MAX + 2)  # the longest characters, a byte order mark, and the end of the line
    line = stream.readline(bytes_max)
    password = "" if len(line) == bytes_max else decode_text(line, source, error).partition("\n")[0]
    if not 0 < len(password) <= PASSWORD_LENGTH_MAX:
        raise error(f"{source} needs a line with a password of 1 to {PASSWORD_LENGTH_MAX} characters")
    return password


def parse_settings(text: str) -> list[Setting]:
    """Returns the `key=value` lines of a text. They are trimmed and have no escapes. A comment begins with #."""
    settings = []
    for number, line in enumerate(text.split("\n"), start=1):
        key, equals, value = (part.strip() for part in line.partition("="))
        if (key or equals) and not key.startswith("#"):
            settings.append(Setting(number, key, value if equals else None))
    return settings
