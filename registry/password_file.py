"""The registry's own users, for `authentication.method=BASIC`, from the files that Confluent's registry takes.

A section of a JAAS file names the password file in Jetty's PropertyFileLoginModule. Its lines have the form
`user: password,role,...`. As with Confluent's registry, files that cannot be used let nobody in, and do not stop it.
"""

import ctypes
import ctypes.util
import hashlib
import hmac
import re
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from ..node.security.jaas import parse_sections
from ..node.settings.config_file import read_config, read_properties
from ..node.settings.jaas_keys import JAAS_FILE
from ..proto.errors import KafkaConfigurationError

_OBFUSCATED_BYTE: Final = re.compile(r"(U?)(.{1,4})")


class PasswordFile:
    """Reads the files once. `remarks` has the lines to log about them."""

    def __init__(self, jaas_file: str | None, realm: str, roles: Collection[str]) -> None:
        """Reads the password file of a realm.

        A user needs one of the `roles`. Among them, `*` stands for any role, and `**` for none at all.
        """
        self.remarks: list[str] = []
        self.with_role: set[str] = set()
        self._checks: dict[str, Callable[[str], bool]] = {}
        try:
            entries = read_properties(_path(jaas_file, realm))
        except (KafkaConfigurationError, ValueError) as error:
            self.remarks.append(f"nobody can log in, because the password file is not available: {error}")
            return
        for user, entry in entries.items():
            password, *own = (part.strip() for part in entry.split(","))
            if "**" in roles or any(role in roles or "*" in roles for role in own if role):
                self.with_role.add(user)
            try:
                self._checks[user] = _check_for(password)
            except ValueError, OSError, AttributeError:  # the last two: this system has no crypt
                self.remarks.append(f"{user} cannot log in: this kind of password cannot be checked")

    def accepts(self, user: str, password: str) -> bool:
        """Returns True if the password is right. The time that it takes does not tell how much of it is."""
        return self._checks.get(user, _NOBODY)(password) and user in self._checks and bool(password)


def _path(jaas_file: str | None, realm: str) -> Path:
    modules = parse_sections(read_config(Path(jaas_file))).get(realm, ()) if jaas_file else ()
    if (
        len(modules) != 1
        or not modules[0].name.endswith(".PropertyFileLoginModule")
        or "file" not in modules[0].options
    ):
        raise ValueError(f"{JAAS_FILE} must name a file whose section {realm!r} has one PropertyFileLoginModule")
    return Path(modules[0].options["file"])


def _check_for(stored: str) -> Callable[[str], bool]:
    """Returns a function that checks a password against a stored entry.

    :raises ValueError: the entry is damaged, or of an unknown kind
    """
    kind, _, rest = stored.partition(":")
    if stored.startswith("CRYPT:"):  # Python 3.13 no longer has a module for this function of the C library
        crypt = ctypes.CFUNCTYPE(*[ctypes.c_char_p] * 3)(("crypt", ctypes.CDLL(ctypes.util.find_library("crypt"))))
        if len(rest) != 13 or len(crypt(b"", rest.encode()) or b"") != 13:
            raise ValueError(kind)
        return lambda password: hmac.compare_digest(crypt(password.encode(), rest.encode()) or b"", rest.encode())
    if stored.startswith(("MD5:", "MD:")):
        algorithm, _, digest = (stored if kind == "MD5" else rest).partition(":")
        return _digest_check(algorithm, bytes.fromhex(digest), "latin-1" if kind == "MD5" else "utf-8")
    if stored.startswith("OBF:"):
        pairs = ((is_wide, divmod(int(digits, 36), 256)) for is_wide, digits in _OBFUSCATED_BYTE.findall(rest))
        stored = bytes(high if is_wide else (high + low - 254) // 2 for is_wide, (high, low) in pairs).decode()
    return _digest_check("sha256", hashlib.sha256(stored.encode()).digest(), "utf-8")


def _digest_check(algorithm: str, expected: bytes, encoding: str) -> Callable[[str], bool]:
    if not expected or hashlib.new(algorithm).digest_size != len(expected):
        raise ValueError(algorithm)
    return lambda text: hmac.compare_digest(hashlib.new(algorithm, text.encode(encoding, "replace")).digest(), expected)


_NOBODY: Final = _check_for("")
