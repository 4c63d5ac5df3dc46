"""Rows that a sink has decoded, and holds until they are enough for a commit.

A record can be far larger than its row. Debezium's JSON repeats its schema in each one, and a sink may store only a few
fields. A commit for each portion of such records would be small, and a backlog would need very many.
"""

import pyarrow as pa

from .pending import COMMIT_BYTES
from .rows import Rows


class HeldRows:
    """The rows of the records between the table's offsets and `reached`.

    The table's columns and properties decide how records are decoded. So only rows that change neither can be held,
    which is known if they have the form of the last commit.

    :param committed: the rows of that commit
    """

    def __init__(self, committed: Rows | None = None) -> None:
        self._columns = None if committed is None else committed.rows.schema
        self._properties = None if committed is None else committed.properties
        self._portions: list[Rows] = []
        self._size_bytes = 0
        self.reached: dict[int, int] = {}

    def __bool__(self) -> bool:
        return bool(self._portions)

    def has_form_of(self, rows: Rows) -> bool:
        """Returns True if these rows can be in one commit with the held ones."""
        return rows.properties == self._properties and rows.rows.schema.equals(self._columns, check_metadata=True)

    def maybe_add(self, rows: Rows, reached: dict[int, int]) -> bool:
        """Holds the rows and returns True if they match the held ones, and a second such batch would still fit."""
        size_bytes = sum(table.nbytes for table in (rows.rows, rows.facts, rows.rejected) if table is not None)
        if not self.has_form_of(rows) or self._size_bytes + 2 * size_bytes > COMMIT_BYTES:
            return False
        self._portions.append(rows)
        self._size_bytes += size_bytes
        self.reached = reached
        return True

    def followed_by(self, last: Rows | None) -> Rows | None:
        """Returns the held rows together with `last`, which must have their form."""
        if not self._portions:
            return last
        portions = self._portions if last is None else [*self._portions, last]
        first = portions[0]
        return Rows(
            rows=pa.concat_tables(portion.rows for portion in portions),
            facts=None if first.facts is None else pa.concat_tables(portion.facts for portion in portions),
            rejected=pa.concat_tables(portion.rejected for portion in portions),
            bad_count=sum(portion.bad_count for portion in portions),
            lost_count=sum(portion.lost_count for portion in portions),
            properties=first.properties,
        )
