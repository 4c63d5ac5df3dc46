"""Makes the commands that a message suggests act on the same cluster as the command that prints it.

After `klamm status --profile production`, a suggested `klamm set-aside list` must name the profile too. Otherwise a
user who pastes it works on another cluster. Many such messages come from the nodes, which know nothing of profiles.
"""

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

type CountWords = Callable[[list[str]], int]
"""Takes the words after "klamm". Returns how many name a command that takes --bootstrap-servers, or else 0."""

_QUOTED: Final = re.compile(r"""(?<= )'[^'\n]*'(?:"'"'[^'\n]*')*""")
"""An argument as `shlex` quotes it. It may look like a command or an option, and must stay as it is."""
_COMMAND: Final = re.compile(
    rf"(?<![\w./-])klamm((?: (?!klamm )[a-z][a-z-]*){{1,2}})((?:{_QUOTED.pattern}|(?!klamm )[^`\n])*)"
)
_NAMES_CLUSTER: Final = re.compile(r" --(profile|bootstrap-server|folder)")
_chosen: Final[list[tuple[str, CountWords]]] = []


@contextmanager
def naming_cluster(options: Sequence[str], count_words: CountWords) -> Iterator[None]:
    """Makes `with_cluster` add these options within the block."""
    _chosen.append((shlex.join(options), count_words))
    try:
        yield
    finally:
        _chosen.pop()


def with_cluster(text: str) -> str:
    """Adds the options right after the name of each command, because it is not known where a command ends."""
    if not _chosen:
        return text
    options, count_words = _chosen[-1]

    def completed(match: re.Match[str]) -> str:
        words = match[1].split()
        rest = _QUOTED.sub("", match[2]).partition(" -- ")[0]
        count = 0 if _NAMES_CLUSTER.search(rest) else count_words(words)
        return " ".join(["klamm", *words[:count], options, *words[count:]]) + match[2] if count else match[0]

    return _COMMAND.sub(completed, text)
