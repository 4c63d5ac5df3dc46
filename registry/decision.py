"""The result of a decision, and how a decision learns about schemas without parsing them. Pure.

Only the sandbox parses. A decision that lacks one of its answers raises `Unanswered`, and is run again with it.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

from ..schemas.schema import Direction, InvalidSchemaError, Schema
from .errors import Code, RegistryError
from .records import Change


class Decision(NamedTuple):
    """A response, and the change that must be stored first. After a preparation, the request is decided again."""

    response: Any
    change: Change | None = None
    is_preparation: bool = False
    ends_ids: bool = False  # after the change, some id has no schema any more


class Check(NamedTuple):
    """Asks for a schema's `Forms`."""

    schema: Schema


class Render(NamedTuple):
    """Asks for a schema's text in another form."""

    schema: Schema
    form: str


class Compare(NamedTuple):
    """Asks for the list of `Difference`s."""

    new: Schema
    old: Schema
    direction: Direction
    lenient: bool


Question = Check | Render | Compare


class Unanswered(Exception):
    """The decision needs these answers."""

    def __init__(self, questions: Sequence[Question]) -> None:
        self.questions = questions


class Answers(dict[Question, Any]):
    """The sandbox's answers for one request. An `InvalidSchemaError` is an answer, too."""

    def to_all(self, questions: Sequence[Question]) -> list[Any]:
        """Returns the answers to these questions.

        :raises Unanswered: some are missing; it lists them all
        """
        if missing := [question for question in questions if question not in self]:
            raise Unanswered(missing)
        return [self[question] for question in questions]

    def to(self, question: Question) -> Any:
        """Returns the answer to one question.

        :raises Unanswered: the answer is missing
        :raises RegistryError: the schema is not valid
        """
        (answer,) = self.to_all([question])
        if isinstance(answer, InvalidSchemaError):
            raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {answer}")
        return answer
