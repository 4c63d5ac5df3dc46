"""How `klamm produce` splits its input."""

import bz2
import codecs
import gzip
import lzma
from compression import zstd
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


@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (gzip.compress(b"a\n", mtime=0), "through zcat"),
        (zstd.compress(b"a\n"), "through zstdcat"),
        (bz2.compress(b"a\n"), "through bzcat"),
        (lzma.compress(b"a\n"), "through xzcat"),
        (b"\x04\x22\x4d\x18\n", "through lz4cat"),
        (b"a\rb\r", "only carriage returns"),
        (b"PK\3\4\n", "unzip -p"),
        (b"PAR1\x15\n", "klamm.tables.write"),
        (b"Obj\1\n", "klamm.tables.write"),
    ],
    ids=lambda parameter: parameter if isinstance(parameter, str) else "",
)
def test_a_file_that_has_no_lines_is_refused_before_the_first_one(content, advice):
    with pytest.raises(ValueError, match=advice):
        next(read(BytesIO(content)))


@pytest.mark.parametrize("start", [b"", codecs.BOM_UTF8, b"\r\n  "])
@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (b'{\n  "id": 1\n}', "jq -c .`"),
        (b'{"id": 1,\r\n\r\n "a": 2}', "jq -c .`"),
        (b'{"orders": [\n{"id": 1}\n]}', "jq -c .`"),
        (b'{\n  "caf\xe9": 1\n}', "jq -c .`"),
        (b'[\n  {\n    "id": 1\n  }\n]\n', "jq -c '.[]'`"),
        (b'[{"id": 1},\n{"id": 2}]', "jq -c '.[]'`"),
        (b'[ {\n  "id" : 1\n} ]', "jq -c '.[]'`"),
    ],
)
def test_json_over_several_lines_is_refused_before_the_first_one(start, content, advice):
    with pytest.raises(ValueError, match="several lines") as refusal:
        next(read(BytesIO(start + content)))
    assert advice in str(refusal.value)


@pytest.mark.parametrize(
    "content",
    [
        [b"{"],
        [b'{"id": 1', b'{"id": 2}'],
        [b"[INFO] up", b"{", b'"a": 1'],
        [b"[1]", b"[2]"],
        [b"[", b"text"],
        [b"", b""],
        [b"BZh", b"PAR1"],
    ],
)
def test_text_that_only_resembles_such_input_is_read(content):
    assert list(read(BytesIO(b"\n".join(content) + b"\n"))) == content


def test_a_complete_first_line_does_not_wait_for_the_second():
    stream = BytesIO(b'{"id": 1}\n' + b"a\n" * 1000)
    assert next(read(stream)) == b'{"id": 1}' and stream.tell() <= max(10, lines._CHUNK_BYTES)


def test_a_line_that_has_waited_for_an_overlong_one_is_not_lost():
    arriving = read(BytesIO(b"{\n" + b"x" * 10_000))
    assert next(arriving) == b"{"
    with pytest.raises(ValueError, match="--max-record-bytes"):
        next(arriving)
