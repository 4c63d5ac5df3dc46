"""Runs a node as if all its objects were frozen: `python uncollected_node.py MODULE ARGUMENTS...`.

On SIGWINCH it collects garbage, and writes the cycles that it has found to `garbage-PID.json` in its working folder.
"""

import gc
import json
import os
import runpy
import signal
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from types import FrameType, FunctionType, MethodType


def report(*_: object) -> None:
    """Writes how often each cycle was found. A cycle is described by the names of its objects."""
    gc.unfreeze()
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found = Counter(" ".join(sorted(set(map(_name, cycle)))) for cycle in _cycles(gc.garbage))
    text = json.dumps(found)
    gc.garbage.clear()
    gc.collect()
    unfinished = Path(f"garbage-{os.getpid()}.tmp")
    unfinished.write_text(text)
    unfinished.rename(unfinished.with_suffix(".json"))


def _name(member: object) -> str:
    if isinstance(member, FrameType):
        return f"{member.f_code.co_qualname}()"
    if isinstance(member, type):  # importing a dataclass with slots leaves one, and many versions have the same name
        return f"{member.__module__}.{member.__qualname__}"
    if isinstance(member, (FunctionType, MethodType)):
        return member.__qualname__
    return type(member).__name__


def _cycles(garbage: list[object]) -> Iterator[list[object]]:
    """Yields the strongly connected components that have a cycle, with Kosaraju's algorithm."""
    objects = {id(each): each for each in garbage}
    targets = {key: objects.keys() & map(id, gc.get_referents(each)) for key, each in objects.items()}
    sources: dict[int, set[int]] = {key: set() for key in objects}
    for key, referents in targets.items():
        for referent in referents:
            sources[referent].add(key)
    unvisited = set(objects)
    finished = [key for start in objects for key in _depth_first(start, targets, unvisited)]
    unvisited = set(objects)
    for start in reversed(finished):
        component = list(_depth_first(start, sources, unvisited))
        if len(component) > 1 or (component and start in targets[start]):
            yield [objects[key] for key in component]


def _depth_first(start: int, edges: dict[int, set[int]], unvisited: set[int]) -> Iterator[int]:
    """Visits what can be reached from `start`, and yields each object after those that it refers to."""
    stack = [(start, False)]
    while stack:
        key, is_finished = stack.pop()
        if is_finished:
            yield key
        elif key in unvisited:
            unvisited.remove(key)
            stack.append((key, True))
            stack.extend((following, False) for following in edges[key])


if __name__ == "__main__":
    gc.disable()
    signal.signal(signal.SIGWINCH, report)
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
