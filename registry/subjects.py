"""The names of subjects and contexts. Pure.

`:.staging:orders` is the subject `orders` in the context `.staging`, and `:.staging:` is that context itself. The
default context is `.`; its subjects are stored without a prefix.
"""

import re
from typing import Final

from .errors import Code, RegistryError

DEFAULT_CONTEXT: Final = "."
ANY_CONTEXT: Final = ":*:"
NAME_LENGTH_MAX: Final = 1000
_DEFAULT_PREFIXES: Final = re.compile(r"\A(?::\.:)++")
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def split(subject: str) -> tuple[str, str]:
    """Returns the context, and the name within it."""
    if not subject.startswith(":."):
        return DEFAULT_CONTEXT, subject
    context, _, name = subject[1:].partition(":")
    return context, name


def join(context: str, name: str) -> str:
    """Joins a context and a name. It is the reverse of `split`."""
    return name if context == DEFAULT_CONTEXT else f":{context}:{name}"


def qualify(subject: str, context: str = DEFAULT_CONTEXT) -> str:
    """Returns the stored name of a subject. It is in `context` unless it names one itself.

    A stored name is returned as it is. Otherwise, a request would be decided for one subject and change another.
    """
    if context == DEFAULT_CONTEXT and not subject.startswith(":."):
        return subject
    qualified = subject if subject.startswith(":.") else join(context, subject)
    return join(*split(_DEFAULT_PREFIXES.sub("", qualified)))


def context_named(name: str) -> str:
    """Returns the context that a path calls `staging`, `.staging` or `:.staging:`."""
    return "." + name.strip(":").removeprefix(".")


def is_within(subject: str, scope: str) -> bool:
    """Returns whether settings for `scope` concern the subject.

    A scope is a subject, a context, or "" for the registry.
    """
    return scope in ("", subject, join(split(subject)[0], ""))


def has_prefix(subject: str, prefix: str) -> bool:
    """Returns whether `subjectPrefix` selects the subject. A prefix without a context means the default one."""
    context, name = split(subject)
    if prefix.startswith(ANY_CONTEXT):
        return name.startswith(prefix.removeprefix(ANY_CONTEXT))
    wanted_context, start = split(prefix)
    return context == wanted_context and name.startswith(start)


def check_name(subject: str, *, may_be_context: bool = False) -> None:
    """Checks the name of a subject.

    :raises RegistryError: nothing may be stored under this name
    """
    name = split(subject)[1]
    if len(subject) > NAME_LENGTH_MAX:
        problem = f"has more than {NAME_LENGTH_MAX} characters"
    elif _CONTROL_CHARACTER.search(subject):
        problem = "has a control character"
    elif name.startswith((ANY_CONTEXT, ":.")):
        problem = "must name at most one context"
    elif not name and not may_be_context:
        problem = "is empty"
    else:
        return
    raise RegistryError(Code.INVALID_SUBJECT, f"The name of the subject {problem}.")
