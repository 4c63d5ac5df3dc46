"""Hides the logins and queries of URLs in an error's text. More people can read a dead letter than a worker's log."""

import re
from typing import Final

_USER_INFO: Final = re.compile(
    r"""
    ://
    (?:
        # A user with a password, and not a host with a port. The password may have any character, because a wrongly
        # quoted one is a common cause of the error.
        [^\s/:\[]* : (?! \d+ [/?\#] ) (?: (?! :// ) \S )*
        | [^\s/?\#]*  # a token
    )
    @
    """,
    re.VERBOSE,
)
_QUERY: Final = re.compile(r"""(/[^\s/?]*\?)\S*[^\s'")\]>,.;:]""")
"""A query can hold a token under any name. It needs no scheme before it, because urllib3 names only the path."""
_PASSWORD_PARAMETER: Final = re.compile(r"([?&]password=)[^\s&]+", re.IGNORECASE)


def hide_logins(text: str) -> str:
    """Returns the text with `***` in place of each login and query. Shorten it only afterwards, or an @ may be gone."""
    text = _QUERY.sub(r"\1***", _USER_INFO.sub("://***@", text))
    return _PASSWORD_PARAMETER.sub(r"\1***", text)
