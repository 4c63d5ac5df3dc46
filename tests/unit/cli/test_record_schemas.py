"""How `klamm produce` hands its lines to the sandbox."""

from __future__ import annotations

from functools import partial
from io import BytesIO
from unittest.mock import Mock

import pytest
from klamm.cli import record_schemas
from klamm.cli.record_schemas import Choice, Encoding
from klamm.client.operations.record_json import NewRecord
from klamm.schemas.sandbox import Encoded
from klamm.schemas.wire_format import frame


@pytest.mark.parametrize(("chunk_bytes", "requests"), [(1, 3), (3, 3), (6, 2), (100, 2)])
def test_lines_that_arrive_together_are_encoded_together(
    chunk_bytes: int, requests: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(record_schemas, "_CHUNK_BYTES", chunk_bytes)
    client, sandbox = Mock(), Mock()
    client.get.return_value = {"id": 7, "version": 1, "schema": '"int"'}
    sandbox.encode.side_effect = lambda jobs: [Encoded(job.content) for job in jobs]
    choices = dict.fromkeys(("key", "value"), Choice(None, None, None))
    encoding = Encoding(client, sandbox, "t", choices, partial(NewRecord, None))
    values = [encoding.parse(line.rstrip()).value for line in encoding.lines(BytesIO(b"1\n22\r\n333"))]
    assert values == [frame(7, text) for text in (b"1", b"22", b"333")]
    assert sandbox.encode.call_count == requests


def test_a_missing_package_is_not_blamed_on_the_record() -> None:
    client, sandbox = Mock(), Mock()
    client.get.return_value = {"id": 7, "version": 1, "schema": '"int"'}
    sandbox.encode.return_value = [Encoded(problem="this needs the package fastavro")]
    choices = dict.fromkeys(("key", "value"), Choice(None, None, None))
    with pytest.raises(ValueError, match=r"^the value cannot be encoded with schema 7: this needs the package"):
        Encoding(client, sandbox, "t", choices, partial(NewRecord, None)).parse(b"1")
