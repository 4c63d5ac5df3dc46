"""Lists of steps: those that are written in lists/, those that a seed draws, and their text.

A line has the name of a step and its arguments. `check` asks all readers, or those that it names. With a number, it
asks a sample of them.
"""

import random
from pathlib import Path

from .steps import STEPS

FOLDER = Path(__file__).with_name("lists")
RICH_STATE = "one_of_everything"

_LARGE_SEGMENT_BYTES = 1 << 20
_NEW_CLUSTERS = ("restore", "restore_topic", "restore_from_bucket", "promote")


def parse(text):
    lines = (line.partition("#")[0].split() for line in text.splitlines())
    return [tuple(int(word) if word.isdecimal() else word for word in words) for words in lines if words]


def text_of(steps):
    return "\n".join(" ".join(map(str, words)) for words in steps)


def written(name):
    return parse((FOLDER / f"{name}.txt").read_text())


def written_names():
    return sorted(path.stem for path in FOLDER.glob("*.txt"))


def draw(seed, count):
    """Returns the steps that prepare the topics, and then `count` random steps with checks between them.

    Even seeds begin with the rich state. Each seed leaves out some kinds of steps, so that the others meet
    more often.
    """
    chance = random.Random(seed)
    node_count = 3 if seed % 11 == 0 else 1
    opening = [("nodes", node_count)]
    if seed % 2 == 0:
        opening += written(RICH_STATE)
    else:
        # A fetch ends with its segment, so tiny segments hide what lies between two batches.
        sizes = (_LARGE_SEGMENT_BYTES,) if seed % 3 == 0 else ()
        policies = ("delete", "delete", "compact")
        opening += [("create", name, chance.choice((1, 1, 2)), chance.choice(policies), *sizes) for name in "ab"]
    shares = {name: 0.15 if step.is_slow else 0.75 for name, step in STEPS.items()} | {"write": 1, "advance": 1}
    names = [name for name, share in shares.items() if chance.random() < share]
    names = [name for name in names if node_count > 1 or name != "move_leaders"]
    steps = []
    for name in chance.choices(names, [STEPS[name].weight for name in names], k=count):
        choices = STEPS[name].choices.values()
        steps.append((name, *(choice(chance) if callable(choice) else chance.choice(choice) for choice in choices)))
        if chance.random() < (0.5 if name in _NEW_CLUSTERS else 0.08):
            steps.append(("check", chance.randrange(1000)))
    return opening, [*steps, ("check", chance.randrange(1000))]
