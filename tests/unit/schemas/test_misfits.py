"""How `klamm schemas verify` names a record that does not fit."""

from klamm.schemas.record_decoder import Misfit


def test_a_line_break_in_the_name_of_a_field_begins_no_line():
    misfit = Misfit(0, 7, "value", 1, "$.a\nb must have the type integer")
    assert str(misfit) == r"partition 0, offset 7, value (schema 1): $.a\nb must have the type integer"
