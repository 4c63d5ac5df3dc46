"""Remembers which permissions a client has lacked during one call, so that the response can name them."""

from typing import Final, NamedTuple

from ...cluster.security.acls import Operation, ResourceType
from ...proto.errors import ErrorCode
from ...proto.refusals import REFUSED_RESOURCE, refusal_text

DENIALS_MAX: Final = 1_000
"""The most refusals that one response explains. A small request must not cause a huge response."""


class Denial(NamedTuple):
    """A permission that a client has lacked."""

    principal: str
    operation: Operation
    resource_type: ResourceType
    name: str
    is_hidden: bool  # the client may not know this name, unless it has sent the name itself
    advice: str  # what it needs besides, as the end of a sentence


class Denials:
    """The denials of one call."""

    def __init__(self) -> None:
        self._by_type: dict[ResourceType, dict[str, Denial]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_type)

    def add(self, denial: Denial) -> None:
        by_name = self._by_type.setdefault(denial.resource_type, {})
        if len(by_name) < DENIALS_MAX:
            by_name.setdefault(denial.name, denial)

    def explain(self, code: int, message: str, name: str = "") -> str:
        """Returns the message for an error. The general text of a refusal is replaced with the missing permission.

        :param name: the resource's name, if the response has it next to the error
        """
        by_name = self._by_type.get(REFUSED_RESOURCE.get(code, ResourceType.ANY))
        if not by_name or (message and not message.startswith(ErrorCode.of(code).message)):
            return message
        denial = by_name.get(name) or next(iter(by_name.values()))
        shown_name = None if denial.is_hidden and denial.name != name else denial.name
        return refusal_text(denial.principal, denial.operation, denial.resource_type, shown_name) + denial.advice
