"""Checks for bugs: if an invariant does not hold, no later state can be trusted, and the process must stop. Pure."""


class InvariantError(AssertionError):
    """The program contradicts itself. Handle it only by stopping the process, or by dropping the whole change."""


def invariant(condition: bool, message: str) -> None:
    """Checks a condition that only a bug can make false.

    :raises InvariantError: if `condition` is false. Unlike `assert`, it stays under `python -O`.
    """
    if not condition:
        raise InvariantError(message)
