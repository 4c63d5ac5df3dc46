"""Lets several workers, each with its own cluster, share the plan of one search.

The owner of the search puts the plan on a board, which is a private folder. Helpers take trials from it and leave their
results there. Each worker holds a file lock, so nobody waits for one that has died.
"""

import contextlib
import pickle
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from ...base.operating_system import lock_file
from ...deploy.machine.polling import pause
from .trial import Run, Trial
from .verdict import Norm


@dataclass(slots=True)
class Work:
    """What is on a board."""

    norm: Norm | None = None
    """None until the plan is made."""
    waiting: list[Trial] = field(default_factory=list)
    taken: list[Trial] = field(default_factory=list)
    """The trials that helpers have begun."""
    done: list[tuple[Trial, Run]] = field(default_factory=list)
    """The runs of helpers that the owner has not yet seen."""


class Board:
    """A board for threads or processes."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @property
    def is_open(self) -> bool:
        """True while its owner searches."""
        return is_locked(self._folder / "owner")

    @property
    def had_helpers(self) -> bool:
        """True if the test has run in several workers."""
        return any(self._folder.glob("helper-*"))

    @contextlib.contextmanager
    def own(self) -> Iterator[None]:
        """Empties the board, and keeps it open during the block."""
        self._folder.mkdir(exist_ok=True)
        (self._folder / "work").write_bytes(pickle.dumps(Work()))
        with locked(self._folder / "owner"):
            yield

    def join(self, name: str) -> contextlib.AbstractContextManager[None]:
        """Makes `await_helpers` wait for the end of the block."""
        return locked(self._folder / f"helper-{name}")

    def await_helpers(self) -> None:
        """Waits until all helpers have left."""
        while any(map(is_locked, self._folder.glob("helper-*"))):
            pause(0.05)

    @contextlib.contextmanager
    def edit(self) -> Iterator[Work]:
        """Returns the contents, and stores them at the end of the block. Other workers wait until then."""
        with locked(self._folder / "lock"):
            work = pickle.loads((self._folder / "work").read_bytes())  # noqa: S301 (no other user can write here)
            yield work
            (self._folder / "work").write_bytes(pickle.dumps(work))


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Waits for the lock of a file, and holds it during the block."""
    with path.open("ab") as file:
        while not _try_lock(file.fileno()):
            pause(0.005)
        yield


def is_locked(path: Path) -> bool:
    """Returns True if somebody is in a block of `locked`."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        return not _try_lock(file.fileno())
    return False


def _try_lock(descriptor: int) -> bool:
    try:
        lock_file(descriptor)
    except BlockingIOError:
        return False
    return True
