"""The exception and the report of an oracle that saw a broken rule of docs/contributing/rules.md."""

from collections.abc import Callable
from typing import Final

type Rule = int | str
"""A number in docs/contributing/rules.md, or an invariant of transactions such as "T9". Rule 0 stands for failures
that no rule describes.
"""


class Breach(AssertionError):
    """A broken rule."""

    def __init__(self, rule: Rule, text: str) -> None:
        super().__init__(f"rule {rule}: {text}")
        self.rule: Final = rule
        self.text: Final = text


type Report = Callable[[Rule, str], None]
"""Takes the rule's number and a sentence. It does not raise, because the code under test may be on the stack."""


class Findings:
    """The breaches of a run, oldest first."""

    def __init__(self) -> None:
        self.breaches: list[Breach] = []

    def report(self, rule: Rule, text: str) -> None:
        """Adds a breach."""
        self.breaches.append(Breach(rule, text))

    def raise_first(self) -> None:
        """:raises Breach: the first one, if there is any."""
        if self.breaches:
            raise self.breaches[0]
