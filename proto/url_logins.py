"""Hides the logins of URLs in the text of an error. Many more people can read a dead letter than a worker's log."""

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
_PASSWORD_PARAMETER: Final = re.compile(r"([?&]password=)[^\s&]+", re.IGNORECASE)


def hide_logins(text: str) -> str:
    """Returns the text with `***` in place of each login. Shorten a text only afterwards, or its @ may be gone."""
    return _PASSWORD_PARAMETER.sub(r"\1***", _USER_INFO.sub("://***@", text))
