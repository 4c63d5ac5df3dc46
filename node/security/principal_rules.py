"""`ssl.principal.mapping.rules`: makes a user's name from the subject of a certificate (KIP-371).

    RULE:^CN=(.*),O=Example$/$1/L,DEFAULT

The first rule whose pattern matches the whole subject gives the name; `L` or `U` at its end change the case. DEFAULT
keeps the subject. Patterns run in linear time, because clients choose what is in their certificates. Only those that
look ahead or behind cannot: they backtrack, as all patterns do in Java, and are not tried on long subjects.
"""

import re
from dataclasses import dataclass
from functools import cache
from typing import Any, Final

_RULE: Final = re.compile(r"\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)")
_REFERENCE: Final = re.compile(r"\\(.)|\$([0-9]+)", re.DOTALL)
_LOOKS_AROUND: Final = re.compile(r"\(\?<?[=!]")
_BACKTRACKING_LENGTH_MAX: Final = 1024


@dataclass(frozen=True, slots=True)
class PrincipalRule:
    """One rule. Without a pattern it is DEFAULT."""

    pattern: str | None = None
    replacement: str = ""
    case: str = ""  # "L", "U", or "" to keep it

    def apply(self, subject: str) -> str | None:
        """Returns the name, or None if the pattern does not match."""
        if self.pattern is None:
            return subject
        match = _compile(self.pattern).fullmatch(subject)
        if match is None:
            return None
        name = _REFERENCE.sub(lambda reference: _expanded(reference, match), self.replacement)
        return name.lower() if self.case == "L" else name.upper() if self.case == "U" else name


DEFAULT_RULES: Final = (PrincipalRule(),)


def parse_principal_rules(text: str) -> tuple[PrincipalRule, ...]:
    """Reads the setting.

    :raises ValueError: a rule is not valid
    """
    rules: list[PrincipalRule] = []
    position = 0
    while position < len(text.rstrip()):
        match = _RULE.match(text, position)
        if match is None:
            raise ValueError("must be DEFAULT or RULE:pattern/replacement/, with L or U behind it, separated by commas")
        if match[1] is not None:
            _check(match[1])
        rules.append(PrincipalRule(match[1], match[2] or "", match[3] or ""))
        position = match.end()
    return tuple(rules) or DEFAULT_RULES


def user_name(rules: tuple[PrincipalRule, ...], subject: str) -> str | None:
    """Returns the name for a subject, or None if no rule matches: such a client is refused."""
    if len(subject) > _BACKTRACKING_LENGTH_MAX and any(_LOOKS_AROUND.search(rule.pattern or "") for rule in rules):
        return None  # to skip a rule could give the name of another one
    return next((name for rule in rules if (name := rule.apply(subject)) is not None), None)


def _check(pattern: str) -> None:
    import re2

    try:
        _compile(pattern)
    except (re2.error, re.error) as error:
        reason = error.args[0].decode() if isinstance(error.args[0], bytes) else error.args[0]
        raise ValueError(f"{pattern!r} is no valid pattern: {reason}") from None


@cache
def _compile(pattern: str) -> Any:
    if _LOOKS_AROUND.search(pattern):
        return re.compile(pattern, re.ASCII)
    import re2  # few brokers need it

    options = re2.Options()
    options.log_errors = False
    return re2.compile(pattern, options)


def _expanded(reference: re.Match[str], match: Any) -> str:
    """Returns the text for a reference such as `$1`.

    A number that is too large is shortened, as in Java: `$12` can be group 1 and a 2.
    """
    if reference[1] is not None:
        return reference[1]
    digits = reference[2]
    count = len(match.groups())
    for length in range(len(digits), 0, -1):
        if int(digits[:length]) <= count:
            return (match.group(int(digits[:length])) or "") + digits[length:]
    return reference[0]
