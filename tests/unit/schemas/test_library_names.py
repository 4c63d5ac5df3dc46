"""fastavro and grpcio-tools still have the inner modules that schemas/ uses, each in one file."""

from importlib import import_module

import pytest
from harness.repository import ROOT


def test_fastavro_reads_and_writes_single_values() -> None:
    from fastavro.io.binary_decoder import BinaryDecoder
    from fastavro.io.binary_encoder import BinaryEncoder

    for kind in ("null", "boolean", "int", "long", "float", "double", "bytes", "utf8", "fixed"):
        assert hasattr(BinaryDecoder, f"read_{kind}")
        assert hasattr(BinaryEncoder, f"write_{kind}")


def test_grpcio_tools_runs_protoc() -> None:
    assert import_module("grpc_tools._protoc_compiler").run_main([b"protoc", b"--version"]) == 0


@pytest.mark.parametrize(
    ("name", "home"), [("fastavro.io", "avro/records.py"), ("_protoc_compiler", "protobuf/compiler.py")]
)
def test_no_other_module_has_such_a_name(name: str, home: str) -> None:
    files = [file for folder in ("schemas", "registry", "tables") for file in (ROOT / folder).rglob("*.py")]
    assert [file for file in files if name in file.read_text(encoding="utf-8")] == [ROOT / "schemas" / home]
