"""Simulates Ctrl-C: raises KeyboardInterrupt at each point where Python checks for signals, one point per run."""

import _weakrefset
import gc
import sys
from collections.abc import Callable
from types import FrameType, FunctionType, TracebackType
from typing import Any


def _raise() -> None:
    raise KeyboardInterrupt


class Interrupt:
    """`with Interrupt(n):` interrupts the code inside it at the n-th opportunity, and suppresses the exception.

    Python checks for signals when a Python function begins and after a C function has returned. Opportunities in the
    test's own file and in `with` itself do not count, nor do those in callbacks of weak references: Python ignores
    exceptions there.

    If there is a `handler`, it is called at the n-th opportunity instead, as Python calls a signal handler. If there is
    a `function`, only its beginning is an opportunity.
    """

    def __init__(
        self, chance: int, handler: Callable[[], object] = _raise, *, function: FunctionType | None = None
    ) -> None:
        self.happened = False
        self.place = "nowhere"
        """Function and line that were interrupted."""
        self._handler = handler
        self._left = chance
        self._code = None if function is None else function.__code__
        self._spared = {__file__, sys._getframe(1).f_code.co_filename, _weakrefset.__file__}

    def __enter__(self) -> Interrupt:
        gc.disable()  # a collection could run other code, which ignores exceptions
        sys.setprofile(self._on_event)
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        sys.setprofile(None)
        gc.enable()
        return exc_type is KeyboardInterrupt

    def _on_event(self, frame: FrameType, event: str, function: Any) -> None:
        if sys.version_info >= (3, 15) and event == "c_return" and function.__name__ == "__enter__":
            return  # Python reports this call of a `with` statement, but only 3.14 checks for signals after it
        if self._code is not None and (event != "call" or frame.f_code is not self._code):
            return
        if event in ("call", "c_return") and frame.f_code.co_filename not in self._spared:
            self._left -= 1
            if self._left == 0:
                self.happened = True
                self.place = f"{frame.f_code.co_qualname}, line {frame.f_lineno}"
                self._handler()
