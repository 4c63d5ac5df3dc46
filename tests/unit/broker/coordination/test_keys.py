"""Which partition a key belongs to, and how long a key may be."""

import pytest
from klamm.broker.coordination import keys
from klamm.broker.coordination.keys import KEY_BYTES_MAX, fits, java_hash, partition_of


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("", 0),
        ("a", 97),
        ("console-consumer-12345", 158455506),
        ("polygenelubricants", -(2**31)),
        ("\U0001f600", 1772899),
    ],
)
def test_groups_are_spread_by_the_hash_of_java(text: str, code: int) -> None:
    assert java_hash(text) == code


def test_the_least_hash_is_partition_0_as_in_kafka() -> None:
    assert partition_of("polygenelubricants", 7) == 0
    assert partition_of("a", 50) == 47


def test_hashes_of_long_group_ids_are_not_kept() -> None:
    before = keys._cached_java_hash.cache_info().currsize
    partition_of("only asked for here", 50)
    partition_of("x" * 1_000, 50)
    assert keys._cached_java_hash.cache_info().currsize == before + 1


@pytest.mark.parametrize(
    ("text", "does_fit"),
    [
        ("", True),
        ("x" * KEY_BYTES_MAX, True),
        ("x" * (KEY_BYTES_MAX + 1), False),
        ("\u00fc" * (KEY_BYTES_MAX // 2), True),
        ("\u00fc" * (KEY_BYTES_MAX // 2 + 1), False),
        ("\ud800" * (KEY_BYTES_MAX // 3), True),  # half a character (a surrogate), which some clients send
    ],
)
def test_the_length_of_a_key_counts_in_bytes(text: str, does_fit: bool) -> None:
    assert fits(text) is does_fit
    assert fits("\u00fc\u00fc", 4)
    assert not fits("\u00fc\u00fc", 3)
