"""Tables never shorten anything, however narrow the terminal is."""

from klamm.cli.terminal.table import lay_out_table

ROWS = [("orders", 0, 12, "rdkafka-7c1f7c0e-4b1c-4f64-9d0b-8a37e5f0b8c2"), ("orders", 1, None, None)]


def test_a_table_that_fits_has_a_line_for_each_row() -> None:
    table = lay_out_table(("topic", "partition", "lag", "member"), ROWS, 80)
    assert table.header == ["topic   partition  lag  member"]
    assert table.body == [
        "orders          0   12  rdkafka-7c1f7c0e-4b1c-4f64-9d0b-8a37e5f0b8c2",
        "orders          1    -  -",
    ]


def test_columns_that_do_not_fit_continue_on_the_next_line() -> None:
    table = lay_out_table(("topic", "partition", "lag", "member"), ROWS, 50)
    assert table.header == ["topic   partition  lag", "  member"]
    assert table.body[:2] == ["orders          0   12", "  rdkafka-7c1f7c0e-4b1c-4f64-9d0b-8a37e5f0b8c2"]


def test_a_name_that_is_longer_than_the_terminal_is_not_truncated() -> None:
    name = "o" * 249
    table = lay_out_table(("topic", "partitions"), [(name, 3)], 80)
    assert table.body == [name, "           3"]
    assert len(table.rule) == 80


def test_a_long_list_breaks_between_its_entries() -> None:
    entries = [f"topic-{number}:0,1" for number in range(20)]
    table = lay_out_table(("assignment",), [(", ".join(entries),)], 40)
    assert len(table.body) > 1
    assert " ".join(table.body).replace(",  ", ", ") == ", ".join(entries)
    assert max(map(len, table.body)) <= 40


def test_without_a_terminal_there_is_no_limit() -> None:
    names = ["a" * 200, "b" * 200]
    assert lay_out_table(("one", "two"), [names], None).body == ["  ".join(names)]


def test_wide_and_control_characters() -> None:
    table = lay_out_table(("name", "next"), [("注文", "x"), ("a\x1b[2Jé", "y")], 80)
    assert table.body == ["注文       x", "a\\x1b[2Jé  y"]
