"""A sparse copy has the same bytes, and a real file system gives its zeros no space."""

from pathlib import Path

import pytest
from klamm.node.process.file_system import RealFileSystem, append_sparse

ZEROS = bytes(1 << 20)


@pytest.mark.parametrize(
    "pieces", [[b"a" + ZEROS + b"b"], [b"a", ZEROS, ZEROS + b"b" * 5000 + ZEROS], [ZEROS, b"", b"\0a\0"]], ids=len
)
def test_zeros_take_no_space(pieces: list[bytes], tmp_path: Path) -> None:
    file_system = RealFileSystem()
    path = tmp_path / "copy"
    descriptor = file_system.open(str(path), create=True)
    position = 0
    for piece in pieces:
        assert append_sparse(file_system, descriptor, piece, position) < 20_000
        position += len(piece)
    file_system.close(descriptor)
    assert path.read_bytes() == b"".join(pieces)
    assert file_system.allocated_bytes(str(path)) < len(ZEROS) // 2
