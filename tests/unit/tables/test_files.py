"""The rows that a search puts into a file."""

import pyarrow as pa
import pyarrow.compute as pc
from klamm.tables.files import rows_at


def test_each_batch_is_compared_only_with_the_matches_in_its_range(monkeypatch):
    compared = []
    is_in = pc.is_in
    monkeypatch.setattr(pc, "is_in", lambda values, wanted: compared.append(len(wanted)) or is_in(values, wanted))
    places = [(partition, offset) for offset in range(300) for partition in (0, 1, 2)]
    table = pa.Table.from_pylist([{"_partition": partition, "_offset": offset} for partition, offset in places])
    matches = {0: list(range(0, 300, 2)), 1: [0, 299]}
    rows = rows_at(table.to_reader(20), matches, "_").read_all().to_pylist()
    assert [tuple(row.values()) for row in rows] == [place for place in places if place[1] in matches.get(place[0], ())]
    assert sum(compared) == 152
