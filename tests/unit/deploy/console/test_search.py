"""What the console makes of the records that it has found."""

from __future__ import annotations

from klamm.deploy.console.records.contents import ShownRecord
from klamm.deploy.console.search import as_dict


def test_an_export_has_every_value_of_a_repeated_header() -> None:
    record = ShownRecord(0, 0, 0, None, None, (("via", "first"), ("by", "ann"), ("via", "second")))
    assert as_dict(record)["headers"] == {"via": ["first", "second"], "by": "ann"}
