"""Reads Java's login configuration (JAAS): the setting `sasl.jaas.config`, and files with sections. Pure.

    KafkaServer {
        org.apache.kafka.common.security.plain.PlainLoginModule required
            username="broker" password="one" user_broker="one" user_ann="two";
    };

A class that the text names is never loaded (CVE-2023-25194), and no error quotes the text, which has passwords.
"""

import re
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

PLAIN_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
OAUTH_MODULE: Final = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
_FLAGS: Final = frozenset({"required", "requisite", "sufficient", "optional"})
_USER_PREFIX: Final = "user_"
_FORM: Final = 'must have the form `MODULE required name="value" ...;`'

_TOKEN: Final = re.compile(
    r"""\s+|//[^\n]*|/\*.*?\*/|(?P<sign>[=;{}])|(?P<quote>["'])(?P<text>(?:\\.|(?!(?P=quote))[^\\])*)(?P=quote)"""
    r"""|(?P<word>[^\s=;{}"']+)""",
    re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\([0-3][0-7]{2}|[0-7]{1,2}|.)", re.DOTALL)
_ESCAPED: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))


@dataclass(frozen=True, slots=True)
class LoginModule:
    """One entry: the name of a class, and its options."""

    name: str
    options: Mapping[str, str] = field(repr=False)


def parse_modules(text: str) -> tuple[LoginModule, ...]:
    """Returns the entries of a setting.

    :raises ValueError: it has another form
    """
    tokens = _tokens(text)
    modules = []
    while tokens:
        modules.append(_module(tokens))
    return tuple(modules)


def parse_sections(text: str) -> dict[str, tuple[LoginModule, ...]]:
    """Returns the entries of a file by the names of its sections.

    :raises ValueError: it has another form
    """
    tokens = _tokens(text)
    sections = {}
    while tokens:
        name = _take(tokens)
        modules = []
        _take(tokens, "{")
        while not _skip(tokens, "}"):
            modules.append(_module(tokens))
        _skip(tokens, ";")
        sections[name] = tuple(modules)
    return sections


def modules_text(modules: Iterable[LoginModule]) -> str:
    """Returns the value of a setting with these entries."""
    return " ".join(
        " ".join(
            (module.name, "required", *(f"{_quoted(key)}={_quoted(value)}" for key, value in module.options.items()))
        )
        + ";"
        for module in modules
    )


def plain_users(modules: Iterable[LoginModule]) -> dict[str, str]:
    """Returns the passwords of those who may log in by PLAIN, by their names."""
    return {
        key.removeprefix(_USER_PREFIX): password
        for module in modules
        if module.name == PLAIN_MODULE
        for key, password in module.options.items()
        if key.startswith(_USER_PREFIX)
    }


def plain_module(users: Mapping[str, str], **more: str) -> LoginModule:
    """Returns the entry for these users with their passwords, and with further options."""
    return LoginModule(PLAIN_MODULE, more | {f"{_USER_PREFIX}{user}": password for user, password in users.items()})


class _Token(NamedTuple):
    text: str
    is_sign: bool


def _tokens(text: str) -> deque[_Token]:
    tokens: deque[_Token] = deque()
    position = 0
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            raise ValueError("has a quotation mark without an end")
        position = match.end()
        if match["quote"]:
            tokens.append(_Token(_ESCAPE.sub(_unescaped, match["text"]), False))
        elif match["sign"] or match["word"]:
            tokens.append(_Token(match[0], bool(match["sign"])))
    return tokens


def _unescaped(match: re.Match[str]) -> str:
    return chr(int(match[1], 8)) if match[1][0] in "01234567" else _ESCAPED.get(match[1], match[1])


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _module(tokens: deque[_Token]) -> LoginModule:
    name = _take(tokens)
    if _take(tokens).lower() not in _FLAGS:
        raise ValueError(_FORM)
    options = {}
    while not _skip(tokens, ";"):
        key = _take(tokens)
        _take(tokens, "=")
        options[key] = _take(tokens)
    return LoginModule(name, options)


def _take(tokens: deque[_Token], sign: str = "") -> str:
    """Returns the next token, which must be this sign, or without one a word or a quoted text."""
    if not tokens or (tokens[0] != (sign, True) if sign else tokens[0].is_sign):
        raise ValueError(_FORM)
    return tokens.popleft().text


def _skip(tokens: deque[_Token], sign: str) -> bool:
    return bool(tokens) and tokens[0] == (sign, True) and bool(tokens.popleft())
