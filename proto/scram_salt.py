"""The salts of passwords. All are made in the same way, so that nobody can tell a user from one that does not exist."""

import secrets
from typing import Final

SALT_BITS: Final = 130
_DIGITS: Final = "0123456789abcdefghijklmnopqrstuvwxyz"


def salt_text(number: int) -> bytes:
    """Returns a salt as Kafka's tools make them: a random number of 130 bits with the digits 0 to z."""
    digits = []
    while number:
        number, digit = divmod(number, len(_DIGITS))
        digits.append(_DIGITS[digit])
    return "".join(reversed(digits)).encode()


def new_salt() -> bytes:
    """Returns a salt for a new password."""
    return salt_text(secrets.randbits(SALT_BITS))
