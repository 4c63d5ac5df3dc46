"""A progress bar for a terminal or a notebook."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ..base.escaping import for_styles


@contextmanager
def progress_bar(text: str, total: int, is_wanted: bool) -> Iterator[Callable[[int], None]]:
    """Yields a function that advances the bar. Anywhere else, as in a log file, nothing is shown."""
    ipython: Any = sys.modules.get("IPython")
    in_notebook = ipython is not None and hasattr(ipython.get_ipython(), "kernel")
    if not is_wanted or not (in_notebook or _in_terminal()):
        yield lambda _: None
        return
    from rich.console import Console
    from rich.progress import Progress

    console = Console(file=for_styles(sys.stderr))
    bar = Progress(console=console, transient=True, redirect_stdout=False, redirect_stderr=False)
    task = bar.add_task(text, total=total)
    if not in_notebook:
        with bar:
            yield lambda count: bar.advance(task, count)
        return
    shown = ipython.display.display(bar, display_id=True)  # rich's own live display would need ipywidgets

    def advance(count: int) -> None:
        bar.advance(task, count)
        shown.update(bar)

    try:
        yield advance
    finally:
        shown.update({"text/plain": ""}, raw=True)


def _in_terminal() -> bool:
    return sys.stderr is not None and sys.stderr.isatty()
