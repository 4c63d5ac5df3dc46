"""A dict that stays frozen under the rule of `process/garbage.py`. Pure."""

from typing import TypeVar

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class FreezableDict(dict[_Key, _Value]):
    """For a large table whose keys or values are plain tuples.

    Before Python 3.14, a full collection stops tracking an ordinary dict of such tuples, so it is not frozen. The next
    tuple makes it a young object again, and each collection scans all of it. A subclass is always tracked.
    """

    __slots__ = ()
