"""Builds the commands that messages suggest. Clients choose the names in them, and operators paste them."""

import shlex
from collections.abc import Sequence

from .escaping import printable


def klamm_command(name: str, *arguments: object, options: Sequence[object] = ()) -> str:
    """Returns one line in which a shell takes each argument and each word of `options` as it is.

    :param name: such as "topics alter"
    """
    words = list(map(str, arguments))
    if any(word.startswith("-") for word in words):  # it would be taken for an option
        words = [*map(str, options), "--", *words]
    else:
        words += map(str, options)
    return printable(shlex.join(["klamm", *name.split(), *words]))
