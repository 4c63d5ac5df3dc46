"""How `klamm produce` splits its input."""

from __future__ import annotations

import codecs
from io import BytesIO
from itertools import chain

import pytest
from klamm.cli.produce import lines


@pytest.fixture(params=[1, 2, 5, 100], autouse=True)
def chunk_bytes(request, monkeypatch):
    monkeypatch.setattr(lines, "_CHUNK_BYTES", request.param)


def read(stream):
    return chain.from_iterable(lines.read_lines(stream, 20, lambda size_bytes: None))


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8])
@pytest.mark.parametrize("end", [b"\n", b"\r\n"])
@pytest.mark.parametrize("content", [[b"a"], [b"", b"a\rb", b"\xff\xfe", codecs.BOM_UTF8 + b"c"]])
def test_a_leading_mark_and_the_ends_of_lines_change_nothing(mark, end, content):
    assert list(read(BytesIO(mark + end.join(content)))) == content
    assert list(read(BytesIO(mark + end.join(content) + end))) == content
    assert list(read(BytesIO(mark))) == []


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_is_refused_before_the_first_line(encoding):
    with pytest.raises(ValueError, match="UTF-16"):
        next(read(BytesIO("\ufeffa\nb\n".encode(encoding))))


def test_an_overlong_line_is_not_read_to_its_end():
    stream = BytesIO(b"a\n" + b"x" * 10_000)
    arriving = read(stream)
    assert next(arriving) == b"a"
    with pytest.raises(ValueError, match="--max-record-bytes"):
        next(arriving)
    assert stream.tell() <= 100
