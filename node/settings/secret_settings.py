"""Decides which settings must not leave the nodes. Pure.

Everything that shows or copies a node's settings asks `is_secret`: logs and error messages, the restore points in a
bucket, and DescribeConfigs, from which backups, standbys and the console get theirs.
"""

import re
from typing import Final

_LISTENER_PREFIX: Final = re.compile(r"^listener\.name\.[^.]+\.")
_SECRET_NAME: Final = re.compile(
    r"passw|secret|credential(?!s\.location$)|jaas|user\.info|^user_|\.(key|token|license)$", re.IGNORECASE
)
_SECRET_VALUE: Final = re.compile(r"PRIVATE KEY|password\\?=")


def is_secret(name: str, value: str) -> bool:
    """Returns True if a setting may hold a password, a token or a private key.

    It goes by the words in the name and the value, so that it also covers settings that are misspelled or ignored.
    """
    name_without_listener = _LISTENER_PREFIX.sub("", name)
    if _SECRET_NAME.search(name_without_listener) or _SECRET_VALUE.search(value):
        return True
    return any(map(_is_url_with_login, value.split()))


def _is_url_with_login(word: str) -> bool:
    # Clients choose the values, and a regular expression for this would backtrack on a long one.
    _, _, address = word.partition("://")
    _, _, query = address.partition("?")
    return "@" in address or "=" in query
