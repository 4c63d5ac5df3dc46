"""A database in memory that writes records as Debezium does for PostgreSQL."""

import base64
import json
from random import Random
from typing import Any

from harness.raw_records import Record

PLACEHOLDER = "__debezium_unavailable_value"
LARGE_COLUMNS = ("text", "photo", "numbers")
_PLACEHOLDERS = {
    "text": PLACEHOLDER,
    "photo": base64.b64encode(PLACEHOLDER.encode()).decode(),
    "numbers": list(PLACEHOLDER.encode()),
}


def field(name: str, kind: str, **more: Any) -> dict[str, Any]:
    return {"type": kind, "optional": True, **more, "field": name}


def struct(*fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "struct", "fields": list(fields)}


def decimal_field(name: str, precision: int, scale: int) -> dict[str, Any]:
    parameters = {"scale": str(scale), "connect.decimal.precision": str(precision)}
    return field(name, "bytes", name_="org.apache.kafka.connect.data.Decimal", parameters=parameters)


def with_schema(schema: dict[str, Any], payload: Any) -> bytes:
    """Returns a record of JsonConverter. The schema's `name_` stands for `name`."""
    return (
        json.dumps({"schema": schema, "payload": payload}, separators=(",", ":")).replace('"name_"', '"name"').encode()
    )


def envelope_schema(*columns: dict[str, Any]) -> dict[str, Any]:
    return struct(
        field("before", "struct", fields=columns),
        field("after", "struct", fields=columns),
        field("source", "struct", fields=[field("lsn", "int64")]),
        field("op", "string"),
    )


class Database:
    """One table with the columns id, count and `LARGE_COLUMNS`.

    :param form: "schemas", "plain" for envelopes without them, or "flattened"
    """

    def __init__(self, form: str, partition_count: int, chance: Random) -> None:
        self.rows: dict[int, dict[str, Any]] = {}
        self.records: list[Record] = []
        self._form = form
        self._partition_count = partition_count
        self._chance = chance
        self._lsn = 0
        self._time_ms = 0
        self._id_type = "int32"

    def change_at_random(self) -> None:
        chance = self._chance
        self._lsn += 1
        self._time_ms += chance.randrange(2) if self._form != "flattened" else 1  # envelopes have an LSN for ties
        key = chance.randrange(8)
        free_keys = sorted(set(range(8)) - self.rows.keys())
        action = chance.choices(["update", "delete", "move", "truncate", "alter"], [10, 2, 5, 0.3, 1])[0]
        if key not in self.rows:
            self._write("c", key, self._new_values(LARGE_COLUMNS))
        elif action == "delete":
            self._delete(key)
        elif action == "move" and free_keys:
            self._move(key, chance.choice(free_keys))
        elif action == "truncate" and self._form != "flattened":
            self.rows.clear()
            self._send(None, self._value("t", None, None))
        elif action == "alter":
            self._id_type = "int64"
            self._time_ms += 1  # between partitions, only the time gives the order
        else:
            self._write("u", key, self._new_values(chance.sample(LARGE_COLUMNS, chance.randrange(2))), self.rows[key])

    def expected(self) -> list[tuple[Any, ...]]:
        """Returns id, count and the large values of each row, by id."""
        photo_of = str if self._form == "plain" else base64.b64decode
        rows = sorted(self.rows.items())
        return [(key, row["count"], row["text"], photo_of(row["photo"]), row["numbers"]) for key, row in rows]

    def _new_values(self, large_names: Any) -> dict[str, Any]:
        photo = base64.b64encode(b"\xff%d" % self._lsn).decode()
        large = {"text": f"text {self._lsn}", "photo": photo, "numbers": [self._lsn]}
        return {"count": self._lsn, **{name: large[name] for name in large_names}}

    def _write(self, operation: str, key: int, changed: dict[str, Any], old: Any = None, headers: Any = ()) -> None:
        self.rows[key] = (old or {}) | changed
        self._send(key, self._value(operation, None, {"id": key, **_PLACEHOLDERS, **changed}), headers)

    def _delete(self, key: int, headers: Any = ()) -> None:
        del self.rows[key]
        self._send(key, self._value("d", {"id": key}, None), headers)
        if self._form != "flattened" and self._chance.random() < 0.5:
            self._send(key, None, headers)

    def _move(self, key: int, new_key: int) -> None:
        old = self.rows[key]
        self._delete(key, [("__debezium.newkey", b'{"id":%d}' % new_key)])
        self._write("c", new_key, self._new_values(()), old, [("__debezium.oldkey", b'{"id":%d}' % key)])

    def _value(self, operation: str, before: Any, after: Any) -> Any:
        columns = (
            field("id", self._id_type),
            field("count", "int64"),
            field("text", "string"),
            field("photo", "bytes"),
            field("numbers", "array", items={"type": "int32"}),
        )
        if self._form == "flattened":
            return with_schema(struct(*columns), after)
        envelope = {"before": before, "after": after, "source": {"lsn": self._lsn}, "op": operation}
        return envelope if self._form == "plain" else with_schema(envelope_schema(*columns), envelope)

    def _send(self, key: int | None, value: Any, headers: Any = ()) -> None:
        encoded: Any = None if key is None else {"id": key}
        if key is not None and self._form != "plain":
            encoded = with_schema(struct(field("id", self._id_type)), encoded)
        # A key's partition follows from its bytes, which change with its type.
        partition = ((key or 0) + (self._id_type == "int64" and self._form != "plain")) % self._partition_count
        self.records.append(Record(value, encoded, partition, self._time_ms, headers))
