"""The bytecode of dataclasses' methods, kept between runs."""

from __future__ import annotations

import collections
import dataclasses
import importlib.util
import sys
import typing
from pathlib import Path
from typing import Any

import pytest
from klamm.deploy.node import dataclass_cache
from klamm.deploy.node.dataclass_cache import DataclassCache


@pytest.fixture(autouse=True)
def _restored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dataclasses, "exec", exec, raising=False)
    monkeypatch.setattr(collections, "eval", eval, raising=False)
    monkeypatch.setattr(typing, "compile", compile, raising=False)
    monkeypatch.setattr(sys, "dont_write_bytecode", False)


def _define_and_check(path: Path, default: int) -> None:
    cache = DataclassCache(str(path))
    cache.install()
    fields: list[Any] = [("x", int), ("y", int, default)]
    point = dataclasses.make_dataclass("Point", fields, frozen=True, slots=True)
    assert point(1) == point(1, default) != point(2)
    assert repr(point(1)) == f"Point(x=1, y={default})"
    with pytest.raises(dataclasses.FrozenInstanceError):
        point(1).x = 2
    assert collections.namedtuple("Pair", "x y", defaults=[default])(1) == (1, default)
    assert typing.get_type_hints(typing.NamedTuple("Named", [("x", "int | None")])) == {"x": int | None}
    cache.save()


def test_the_second_run_compiles_nothing_and_has_its_own_defaults(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _define_and_check(tmp_path / "cache", 7)
    assert [path.name for path in tmp_path.iterdir()] == ["cache"], "this Python makes the methods in another way"
    monkeypatch.setattr(dataclass_cache, "compile", None, raising=False)
    _define_and_check(tmp_path / "cache", 8)


@pytest.mark.parametrize("content", [b"", b"of another Python", importlib.util.MAGIC_NUMBER])
def test_an_unusable_file_is_replaced(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "cache").write_bytes(content)
    _define_and_check(tmp_path / "cache", 7)
    assert (tmp_path / "cache").read_bytes() != content


def test_a_file_that_cannot_be_written_does_no_harm(tmp_path: Path) -> None:
    _define_and_check(tmp_path / "missing" / "cache", 7)
