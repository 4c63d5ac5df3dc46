"""A plain model of one subject, and random requests for it. The registry's simulation and its campaign share them."""

from random import Random
from typing import Final, NamedTuple


class Model(NamedTuple):
    """The text of each version and whether it is soft-deleted, and the subject's own level."""

    versions: dict[int, tuple[str, bool]]
    level: str | None = None


class Register(NamedTuple):
    text: str


class Delete(NamedTuple):
    version: int | None  # None: the subject
    permanent: bool


class SetLevel(NamedTuple):
    level: str | None  # None: remove it


type Step = Register | Delete | SetLevel
COMMON_TEXTS: Final = 3


def choose(random: Random, model: Model, new_one_in: int = 2) -> tuple[Step, Model]:
    """A request that must succeed, and what the subject must then be.

    One text in `new_one_in` is new. The others are common to all subjects.
    """
    live = [number for number, (_, deleted) in model.versions.items() if not deleted]
    gone = [number for number in model.versions if number not in live]
    kind = random.choice(("register", "register", "level", "version", "version", "subject", "subject"))
    if kind == "subject" and model.versions:
        left = {number: (text, True) for number, (text, _) in model.versions.items() if live}
        return Delete(None, permanent=not live), Model(left, model.level if left else None)
    if kind == "version" and model.versions:
        number = random.choice(live + gone)
        left = {each: (text, deleted or each == number) for each, (text, deleted) in model.versions.items()}
        if number in gone:
            del left[number]
        return Delete(number, number in gone), Model(left, model.level if left else None)
    if kind == "level":
        level = None if model.level and random.random() < 0.5 else random.choice(("NONE", "FULL", "FORWARD"))
        return SetLevel(level), model._replace(level=level)
    text = f"schema {random.randrange(random.choice([COMMON_TEXTS] * (new_one_in - 1) + [10**9]))}"
    if (text, False) in model.versions.values():
        return Register(text), model
    others = {number: each for number, each in model.versions.items() if each != (text, True)}
    return Register(text), model._replace(versions=others | {max(model.versions, default=0) + 1: (text, False)})
