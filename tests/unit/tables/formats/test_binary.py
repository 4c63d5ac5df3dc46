"""The bytes of Arrow's binary arrays."""

from itertools import pairwise, product

import pyarrow as pa
from klamm.tables.formats.binary import are_utf8, content_and_offsets


def test_utf8_is_what_python_decodes() -> None:
    edges = b"\x00\x7f\x80\x8f\x90\x9f\xa0\xbf\xc0"
    endings = [b"", b"\x80", b"\xbf\xbf"]
    values = [bytes([first, second]) + ending for first, second, ending in product(range(256), edges, endings)]
    expected = [value.decode(errors="ignore").encode() == value for value in values]
    assert are_utf8(pa.array(values)).to_pylist() == expected


def test_the_offsets_of_a_slice_lead_to_its_values() -> None:
    content, offsets = content_and_offsets(pa.array([b"a", b"bc", b"", b"d", b"e"])[1:-1])
    assert [bytes(content[start:end]) for start, end in pairwise(offsets)] == [b"bc", b"", b"d"]
