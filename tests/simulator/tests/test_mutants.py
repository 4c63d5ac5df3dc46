"""Planted bugs: each still matches the code, changes it, and restores it afterwards."""

import inspect
from pathlib import Path
from types import FunctionType
from typing import Any

import pytest
from harness.documented import documented_rules
from harness.marked_tests import marked_tests
from klamm.controller.decisions import brokers, state
from simulator.damage.faults import DAMAGE_FAULTS
from simulator.damage.scripts import BLACKOUT, KINDS
from simulator.faults import FAULTS
from simulator.mutants import MUTANTS, Mutant, table
from simulator.mutants.hunt import SCRIPTED_TEST, Result, hunt_with_seeds
from simulator.mutants.mutant import rewrite
from simulator.schedule import BAD_LINKS, PROFILES, SCRIPTS
from simulator.worlds.table import WORLDS, World

RULES = ["0", *documented_rules()]  # 0 stands for a failure that no rule describes


def _code_of(found: Any) -> Any:
    """What runs: the bytes alone are not enough, for a constant may be all that has changed."""
    found = found.fget if isinstance(found, property) else getattr(found, "__func__", found)
    if not isinstance(found, FunctionType):
        return found
    return found.__code__.co_code, found.__code__.co_consts, found.__code__.co_names


def test_there_are_enough_of_them_and_no_two_of_one_name() -> None:
    assert len(MUTANTS) >= 20
    assert len({mutant.name for mutant in MUTANTS}) == len(MUTANTS)


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_changes_the_running_code_while_it_is_planted_and_leaves_it_as_it_was(mutant: Mutant) -> None:
    assert mutant.changes
    assert mutant.rules
    assert mutant.world in WORLDS
    assert all(str(rule) in RULES for rule in mutant.rules)
    assert set(mutant.prefer) <= set(PROFILES)
    assert set(mutant.damage) <= {*KINDS, BLACKOUT}
    places = [(change.owner, change.name) for change in mutant.changes]
    assert len(set(places)) == len(places)
    before = [inspect.getattr_static(owner, name) for owner, name in places]
    with mutant.planted():
        planted = [inspect.getattr_static(owner, name) for owner, name in places]
        assert all(_code_of(one) != _code_of(other) for one, other in zip(before, planted, strict=True))
    after = [inspect.getattr_static(owner, name) for owner, name in places]
    assert all(one is other for one, other in zip(before, after, strict=True))


class _Ground:
    def response(self) -> int:
        """It has a docstring of
        two lines."""
        return self.__half() * 2

    def __half(self) -> int:
        return 21

    @property
    def twice(self) -> int:
        return 2 * self.response()

    @staticmethod
    def word() -> str:
        return "yes yes"


def test_a_rewrite_says_so_when_its_words_are_not_there_once() -> None:
    with pytest.raises(ValueError, match="is there 0 times"):
        rewrite(_Ground, "response", ("* 3", "* 4")).made()
    with pytest.raises(ValueError, match="is there 2 times"):
        rewrite(_Ground, "word", ("yes", "no")).made()


def test_a_rewrite_says_so_when_another_module_calls_the_function_by_a_name_of_its_own() -> None:
    swap = ("return refused(", "return refused (")
    with pytest.raises(ValueError, match="state has imported decide_controlled_shutdown"):
        rewrite(brokers, "decide_controlled_shutdown", swap).made()
    assert rewrite(state, "decide_controlled_shutdown", swap).made() is not None


def test_the_page_keeps_the_rows_of_mutants_that_were_not_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "PAGE", tmp_path / "mutants.md")
    table.PAGE.write_text("# Introduction\n")
    one, other, third = (mutant.name for mutant in MUTANTS[:3])
    table.write([Result(one, "rule 3", "text", 7), Result(other, None, "")])
    table.write([Result(third, "liveness", "text", 0)])
    seen = table.read()
    assert len(seen) == len(MUTANTS)
    assert seen[one] == ("rule 3", "7")
    assert seen[other] == ("**not found**", "")
    assert seen[third] == ("liveness", "0")
    assert seen[MUTANTS[3].name] == ("not run", "")
    assert table.last_seeds() == {one: 7, third: 0}
    assert table.PAGE.read_text().startswith("# Introduction\n")


def test_the_page_says_which_mutants_have_a_scripted_test() -> None:
    on_page = {name for name, (found_by, _) in table.read().items() if found_by == SCRIPTED_TEST}
    assert on_page == set(marked_tests("mutant"))


def test_mutants_can_be_chosen_by_their_rule() -> None:
    assert "replica_joins_without_the_log_start" in table.mutants_of_rule("D3") - table.mutants_of_rule("3")
    assert "ack_before_high_watermark" in table.mutants_of_rule("3")


def test_a_seed_that_also_fails_without_the_mutant_has_not_found_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def play(seed: int) -> list[str]:
        assert seed != 1
        assert seed != 2 or _Ground().response() == 42
        return []

    monkeypatch.setitem(WORLDS, "example", World(play))
    changes = (rewrite(_Ground, "response", ("* 2", "* 3")),)
    mutant = Mutant("wrong", "does wrong", "what is right", (1,), changes, world="example")
    assert hunt_with_seeds(mutant, range(2), cpu_s_max=60).found_by is None
    assert hunt_with_seeds(mutant, range(4), cpu_s_max=60).seed == 2


def test_every_kind_of_fault_that_a_plan_may_have_is_there() -> None:
    kinds = {kind for profile in PROFILES.values() for kind in profile} | set(BAD_LINKS)
    steps = {step for script in SCRIPTS.values() for _, step in script}
    assert kinds - set(SCRIPTS) <= set(FAULTS)
    assert steps <= set(FAULTS)
    assert set(SCRIPTS) <= kinds
    by_themselves = {"delete_records", "disks_full", "forbid", "permit", "throttle", "unthrottle", "hand_over"}
    by_themselves |= {"move_to_disk", "unequal_disks_fill", *(fault.__name__ for fault in DAMAGE_FAULTS)}
    assert set(FAULTS) == kinds - set(SCRIPTS) | steps | by_themselves


def test_methods_properties_and_static_methods_are_rewritten() -> None:
    changes = (
        rewrite(_Ground, "response", ("* 2", "* 3")),
        rewrite(_Ground, "twice", ("2 * ", "1 * ")),
        rewrite(_Ground, "word", ("yes yes", "no")),
    )
    with Mutant("wrong", "does wrong", "what is right", (1,), changes).planted():
        assert (_Ground().response(), _Ground().twice, _Ground.word()) == (63, 63, "no")
    assert (_Ground().response(), _Ground().twice, _Ground.word()) == (42, 84, "yes yes")
