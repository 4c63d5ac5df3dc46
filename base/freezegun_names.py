"""The private names of freezegun that Klamm uses. tests/unit/base/test_freezegun_names.py fails if one is gone."""

import sys
from typing import Final

_MODULE: Final = "freezegun.api"


def is_stand_in(value: object) -> bool:
    """Returns True for a function or class that freezegun has put in the place of a real one."""
    return getattr(value, "__module__", "") == _MODULE


def real_datetime_class() -> type:
    """Returns the class `datetime` that freezegun has replaced."""
    real: type = sys.modules[_MODULE].real_datetime
    return real
