"""A failure prints steps that can be replayed and shrunk."""

import inspect

from campaigns.together import runner
from campaigns.together.model import expect
from campaigns.together.readers import READERS, Reader
from campaigns.together.runner import Failure, Result, run, shrink
from campaigns.together.step_lists import draw, parse, text_of
from campaigns.together.steps import STEPS


def test_a_seed_draws_the_same_steps_and_their_text_keeps_them():
    for seed in range(50):
        opening, steps = draw(seed, 40)
        assert (opening, steps) == draw(seed, 40)
        assert parse(text_of([*opening, *steps])) == [*opening, *steps]


def test_the_choices_of_each_step_are_in_the_order_of_its_arguments():
    for step in STEPS.values():
        assert list(step.choices) == list(inspect.signature(step.function).parameters)[1 : len(step.choices) + 1]


def test_a_failure_ends_with_the_steps_that_have_led_to_it(monkeypatch):
    def refuse_tombstones(world, topic):
        expect(all(row.value is not None for row in topic.rows()), "picky", "it has a tombstone")

    monkeypatch.setitem(READERS, "picky", Reader(refuse_tombstones, is_always_asked=False, is_slow=False))
    steps = parse("write a A\ncheck picky\nwrite a a\ncheck picky\nwrite a B")
    failure = run(steps).failure
    assert failure.kind == "picky"
    assert parse(str(failure).partition("\n\n")[2]) == steps[:4]


def test_shrinking_keeps_only_the_steps_that_cause_the_same_failure(monkeypatch):
    needed = parse("write a A\ntier a\ncheck")

    def fake_run(steps):
        return Result(Failure(steps, "lost record" if set(needed) <= set(steps) else "another kind", ""))

    monkeypatch.setattr(runner, "run", fake_run)
    steps = parse("write b E\nwrite a A\nrestore\nback_up\nadvance hours\ntier a\ncopy\ncheck")
    assert shrink(Failure(steps, "lost record", "")).steps == needed
