"""The names that a topic may have."""

import pytest
from klamm.cluster.topic_names import collision_key, topic_name_error


@pytest.mark.parametrize("name", ["a", "A-b_c.9", "x" * 249, "...", "__consumer_offsets"])
def test_good_names(name: str) -> None:
    assert topic_name_error(name) is None


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("", "empty"),
        (".", "cannot be"),
        ("..", "cannot be"),
        ("x" * 250, "250 characters"),
        ("a b", "only ASCII letters"),
        ("a/b", "only ASCII letters"),
        ("caf\u00e9", "only ASCII letters"),
        ("a\n", "only ASCII letters"),
    ],
)
def test_bad_names(name: str, words: str) -> None:
    assert words in str(topic_name_error(name))


def test_dots_and_underscores_collide() -> None:
    assert collision_key("a.b_c") == collision_key("a_b.c") != collision_key("a-b-c")
