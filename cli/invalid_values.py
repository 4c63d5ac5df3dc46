"""Rewords the errors for values of the wrong type or range.

Newer versions of typer check values with pydantic and show its messages, such as "Input should be a valid integer".
These do not even show the value. Older versions have messages of their own, which stay as they are.
"""

from typing import Any, Final

_REQUIREMENTS: Final = {
    "int_parsing": "a whole number",
    "int_parsing_size": "a smaller number",
    "float_parsing": "a number",
    "finite_number": "a number",
    "greater_than_equal": "at least {ge:.15g}",
    "less_than_equal": "at most {le:.15g}",
}
"""By pydantic's type of error. The fields are those of the error's context."""


def reword_invalid_value(error: Any) -> None:
    """Replaces the message of an error in the command line if it comes from pydantic."""
    list_problems = getattr(error.__cause__, "errors", None)
    if not callable(list_problems):
        return
    problem = list_problems()[0]
    if problem["type"] in _REQUIREMENTS:
        requirement = _REQUIREMENTS[problem["type"]].format_map(problem.get("ctx", {}))
        error.message = f"must be {requirement}, not {problem['input']!r}"
    else:
        error.message = error.message.removeprefix("Value error, ")
