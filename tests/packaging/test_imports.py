"""The rules for imports that the contracts in .importlinter cannot express. `make check` runs these tests, too."""

import ast
import re
from graphlib import CycleError, TopologicalSorter

import grimp
import pytest
from harness.repository import PACKAGES, ROOT

pytestmark = pytest.mark.job("lint")

IMPURE = ("asyncio", "grpc", "os", "pathlib", "pysyncobj", "random", "socket", "threading", "time")
IMPORT_STATEMENT = re.compile(r"^ *(?:from \S+ )?import (?:\([^)]*\)|.*)", re.MULTILINE)


@pytest.fixture
def graph() -> grimp.ImportGraph:
    return grimp.build_graph("klamm", include_external_packages=True, cache_dir=None)


def test_modules_import_one_another_in_one_direction_only(graph: grimp.ImportGraph) -> None:
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    cycle: list[str] = []
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        cycle = error.args[1]
    assert not cycle, " is imported by ".join(cycle)


def test_pure_modules_import_no_clock_randomness_disk_or_network(graph: grimp.ImportGraph) -> None:
    """A module is pure if its docstring, or that of its package, has the word "Pure". Indirect imports count."""
    pure = set()
    for path in (path for package in PACKAGES for path in (ROOT / package).rglob("*.py")):
        source = path.read_text(encoding="utf-8")
        if "Pure" in source and re.search(r"\bPure\b", ast.get_docstring(ast.parse(source)) or ""):
            module = ".".join(("klamm", *path.relative_to(ROOT).with_suffix("").parts)).removesuffix(".__init__")
            pure |= {module, *graph.find_descendants(module)}
    assert "klamm.broker.replication.rules.isr" in pure
    # This import only limits the processor time of a costly expression. No result depends on the time.
    graph.remove_import(importer="klamm.broker.groups.modern.topic_regex", imported="time")
    chains = [
        " -> ".join(graph.find_shortest_chain(module, library) or ())
        for library in IMPURE
        for module in sorted(pure & graph.find_downstream_modules(library))
    ]
    assert not chains, "\n".join(chains)


def test_nothing_imports_another_test_file() -> None:
    """A test file may import itself, in a program that it starts."""
    paths = list((ROOT / "tests").rglob("*.py"))
    test_modules = {path.stem for path in paths if path.name.startswith("test_")}
    problems = [
        f"{path.relative_to(ROOT)} imports {name}"
        for path in paths
        for statement in IMPORT_STATEMENT.findall(path.read_text(encoding="utf-8"))
        for name in re.findall(r"\w+", statement)
        if name in test_modules and name != path.stem
    ]
    assert not problems, "Move what tests share into tests/harness:\n" + "\n".join(problems)
