"""Protobuf schemas are compiled safely, and printed without loss."""

import base64
import importlib
import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import klamm.proto
import pytest
from google.protobuf import descriptor_pb2, text_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.message_factory import GetMessageClass
from grpc_tools import protoc
from klamm.base.install_advice import install_advice
from klamm.schemas.protobuf import built_in, check, render
from klamm.schemas.protobuf.descriptors import messages_of
from klamm.schemas.protobuf.files import load
from klamm.schemas.schema import Import, InvalidSchemaError, Schema, SchemaType

PACKAGES = Path(sysconfig.get_path("purelib"))
STANDARD = Path(protoc.__file__).parent / "_proto"
P3 = 'syntax = "proto3"; '
PROTO3 = """\
syntax = "proto3";
package io.confluent.shop;

import "confluent/meta.proto";
import public "google/type/money.proto";

option java_multiple_files = true;
option java_package = "shop";
option (.confluent.file_meta) = {
  doc: "größer\\n\\"x\\"",
  params: [
    {
      key: "a",
      value: "b"
    }
  ]
};

message Order {
  reserved 9, 20 to max;
  reserved "gone";

  optional int64 id = 2 [json_name = "ID"];
  google.type.Money price = 1;

  message Line {}
  message Note {}

  map<string, Line> lines = 3;
  repeated .io.confluent.shop.State states = 4 [
    packed = false,
    deprecated = true
  ];

  oneof payment {
    string card = 6;
    bytes token = 5;
  }
}
enum State {
  option allow_alias = true;

  NEW = 0;
  PAID = 2;
  DONE = 2 [deprecated = true];
  LOST = -1;
}

service Shop {
  rpc Buy (Order) returns (stream Order.Line);
  rpc Get (stream Order) returns (Order) {
    option idempotency_level = IDEMPOTENT;
  }
}
"""
PROTO2 = """\
syntax = "proto2";

import "google/protobuf/descriptor.proto";

message Old {
  option (limits) = 1.5;
  option (limits) = -2e+30;
  option (sample) = {
    id: 1,
    Part: [
      {}
    ]
  };

  required int32 id = 1 [default = -7];
  optional bytes raw = 2 [default = "\\000\\377\\""];
  optional string text = 3 [default = "é\\\\"];
  optional float ratio = 4 [default = nan];
  optional Kind kind = 5 [default = A];
  repeated group Part = 6 {
    optional bool on = 7 [default = true];
  }

  oneof choice {
    group Chosen = 8 {}
  }

  extensions 100 to 199;
  extensions 1000 to max [verification = UNVERIFIED];

  enum Kind {
    reserved 5 to 7, 100 to max;

    B = 2;
    A = 1;
  }

  extend Old {
    optional Old parent = 100;
  }
}

extend Old {
  optional group Extra = 101 {}
}

message After {}

extend google.protobuf.MessageOptions {
  repeated double limits = 50000;
  optional Old sample = 50001;
}
"""
EDITION_2023 = """\
edition = "2023";

import "google/protobuf/cpp_features.proto";

option features.field_presence = IMPLICIT;

message New {
  reserved gone;

  int32 id = 1 [features.field_presence = LEGACY_REQUIRED];
  New inner = 2 [features.message_encoding = DELIMITED];
  string text = 3 [features.(pb.cpp) = {
    string_type: VIEW
  }];
  map<string, string> tags = 4 [features.utf8_validation = NONE];
}
"""
EDITION_2024 = """\
edition = "2024";

import option "confluent/meta.proto";

export message New {
  option (confluent.message_meta) = {
    doc: "x"
  };

  local enum Kind {
    KIND_A = 0;
  }
}
"""
SAMPLES = {"proto3": PROTO3, "proto2": PROTO2}
PROTOC_VERSION = subprocess.check_output([sys.executable, "-m", "grpc_tools.protoc", "--version"], text=True).split()[1]
if int(PROTOC_VERSION.partition(".")[0]) >= 32:  # the lowest grpcio-tools lacks edition 2024 and cpp_features.proto
    SAMPLES |= {"2023": EDITION_2023, "2024": EDITION_2024}


def schema(text: str, imports: dict[str, str] | None = None) -> Schema:
    return Schema(SchemaType.PROTOBUF, text, tuple(Import(*each) for each in (imports or {}).items()))


def encoded(file: FileDescriptorProto | str) -> str:
    parsed = text_format.Parse(file, FileDescriptorProto()) if isinstance(file, str) else file
    return base64.b64encode(parsed.SerializeToString()).decode()


def meaning(text: str, imports: dict[str, str]) -> str:
    """The descriptor with its options, but for the order of fields: oneofs are printed last."""
    file = FileDescriptorProto.FromString(base64.b64decode(render(schema(text, imports), "serialized")))
    for _, _, message in messages_of(file):
        message.field.sort(key=lambda field: field.number)
    pool = load(schema(text, imports)).pool
    if "google/protobuf/descriptor.proto" not in load(schema(text, imports)).imports:
        return str(file)
    with_options = GetMessageClass(pool.FindMessageTypeByName("google.protobuf.FileDescriptorProto"))
    return text_format.MessageToString(with_options.FromString(file.SerializeToString()))


def assert_nothing_is_lost(text: str, imports: dict[str, str]) -> None:
    forms = check(schema(text, imports))
    assert meaning(forms.stored, imports) == meaning(text, imports)
    assert check(schema(forms.stored, imports)) == forms
    from_descriptor = check(schema(render(schema(text, imports), "serialized"), imports))
    assert meaning(from_descriptor.stored, imports) == meaning(text, imports)
    assert from_descriptor.normalized == check(schema(forms.normalized, imports)).normalized == forms.normalized


@pytest.mark.parametrize("name", SAMPLES)
def test_a_text_in_the_usual_layout_is_stored_as_it_is(name: str) -> None:
    assert check(schema(f"// a comment\n{SAMPLES[name]}")).stored == SAMPLES[name]
    assert_nothing_is_lost(SAMPLES[name], {})


def real_files() -> list[tuple[Path, Path]]:
    """Klamm's own and a few of Google's. With KLAMM_SCHEMA_EXAMPLES set, all that are installed."""
    own = Path(klamm.proto.__file__).parent
    found = [(own, path) for path in sorted(own.glob("*.proto"))]
    found += [(PACKAGES, path) for path in sorted(PACKAGES.glob("google/**/*.proto"))]
    found += [(STANDARD, path) for path in sorted(STANDARD.rglob("*.proto"))]
    some = ("metadata.proto", "struct.proto", "error_details.proto")
    return [each for each in found if "KLAMM_SCHEMA_EXAMPLES" in os.environ or each[1].name in some]


@pytest.mark.parametrize(("root", "path"), real_files(), ids=lambda path: path.name)
def test_real_files_lose_nothing(root: Path, path: Path, tmp_path: Path) -> None:
    folders = [f"-I{root}", f"-Iklamm/proto={root}", f"-I{STANDARD}"]
    assert protoc.main(["protoc", *folders, "--include_imports", f"-o{tmp_path}/set", str(path)]) == 0
    *others, compiled = FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file
    imports = {file.name: encoded(file) for file in others if file.name not in built_in.NAMES}
    assert_nothing_is_lost(path.read_text(), imports)
    expected = check(schema(path.read_text(), imports)).normalized
    assert check(schema(encoded(compiled), imports)).normalized == expected


def test_the_descriptor_of_a_generated_module_is_found_by_its_source() -> None:
    module = importlib.import_module("google.rpc.error_details_pb2")
    sent = base64.b64encode(module.DESCRIPTOR.serialized_pb).decode()
    source = (PACKAGES / "google/rpc/error_details.proto").read_text()
    assert check(schema(sent)).normalized == check(schema(source)).normalized


def test_normalizing_sorts_fields_but_not_messages() -> None:
    one, other = "message A { B b = 2; int32 a = 1; }", "message A { int32 a = 1; .B b = 2; }"
    texts = [f"{one} message B {{}}", f"{other} message B {{}}", f"message B {{}} {one}"]
    first, second, third = (check(schema(P3 + text)).normalized for text in texts)
    assert first == second != third


def test_a_map_as_java_writes_it_is_a_map() -> None:
    entry = "message TagsEntry { option map_entry = true; string key = 1; int32 value = 2; }"
    java = check(schema(P3 + f"message A {{ repeated .A.TagsEntry tags = 1; {entry} }}"))
    assert java == check(schema(P3 + "message A { map<string, int32> tags = 1; }"))


def test_a_descriptor_may_leave_out_labels_and_the_kinds_of_types() -> None:
    sparse = "syntax: 'proto3' package: 'p' message_type { name: 'A' field { name: 'a' number: 1 type_name: 'A' } }"
    assert check(schema(encoded(sparse))).stored == 'syntax = "proto3";\npackage p;\n\nmessage A {\n  .p.A a = 1;\n}\n'


@pytest.mark.parametrize("name", ["meta", "type.decimal", "type.variant"])
def test_confluents_files_are_those_of_its_client(name: str) -> None:
    module = pytest.importorskip(f"confluent_kafka.schema_registry.confluent.{name}_pb2")
    theirs = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    ours = load(schema(P3 + f'import "{theirs.name}";')).imports[theirs.name]
    assert (ours.package, ours.message_type, ours.extension) == (theirs.package, theirs.message_type, theirs.extension)


@pytest.mark.parametrize("name", ["../../a.proto", "/etc/passwd", "schema", "#0", "stdio.h", "a b\\\\é"])
def test_the_name_of_an_import_is_only_a_name(name: str) -> None:
    text = P3 + f'import /* c */ "" "{name}"; message A {{ B b = 1; }}'
    assert f'import "{name}";' in check(schema(text, {name.replace("\\\\", "\\"): P3 + "message B {}"})).stored
    with pytest.raises(InvalidSchemaError, match=r"^line 1, column 35: the import .* is missing; add a reference"):
        check(schema(text))


def test_a_file_on_the_disk_is_not_imported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "b.proto").write_text(P3 + "message B {}")
    monkeypatch.chdir(tmp_path)
    for name in ("b.proto", tmp_path / "b.proto", "google/protobuf/../../os.proto"):
        with pytest.raises(InvalidSchemaError, match="is missing"):
            check(schema(P3 + f'import "{name}"; message A {{ B b = 1; }}'))


FIELD = "field { name: 'a' number: 1 type: TYPE_INT32 }"


@pytest.mark.parametrize(
    ("text", "imports", "error"),
    [
        (" ", {}, "the schema is empty"),
        ("nonsense", {}, "neither Protobuf source text nor a descriptor"),
        ("message \ud800;", {}, "not valid UTF-8"),
        (P3 + "\nmessage {", {}, "^line 2, column 9: Expected message name"),
        (P3 + 'import "b.proto"; message A { C c = 1; }', {"b.proto": P3}, '^line 1, column 50: "C" is not defined'),
        (P3 + 'import "b"; message B {}', {"b": P3 + "message B {}"}, 'already defined in file "b"'),
        (P3 + "message A { int32 a = 1; int32 b = 1; }", {}, "Field number 1 has already been used"),
        ("message A { oneof o { group G = 1 {} group H = 2 {} } message M {} optional group I = 3 {} }", {}, "before"),
        (P3 + 'import "b";', {"b": "message {"}, "^in b: line 1, column 9"),
        (P3 + 'import "b";', {"b": 'import "c";', "c": 'import "b";'}, "b imports itself"),
        (encoded("dependency: 'b'"), {}, "the import b is missing"),
        (encoded("message_type { name: 'A' field { name: 'a' extendee: 'A' } }"), {}, "an extension among"),
        (encoded("public_dependency: 3"), {}, "marks an import as public"),
        (encoded("message_type { name: 'A {} message B' }"), {}, "invalid name"),
        (encoded(f"message_type {{ name: 'A' {FIELD} reserved_name: 'a' }}"), {}, "reserved"),
        (encoded(FileDescriptorProto(options=descriptor_pb2.FileOptions.FromString(b"\xc0\x3e\x01"))), {}, "1000"),
    ],
    ids=lambda value: ascii(value)[:30],
)
def test_errors_say_where_and_why(text: str, imports: dict[str, str], error: str) -> None:
    with pytest.raises(InvalidSchemaError, match=error):
        check(schema(text, imports))


def test_descriptors_are_decoded_without_the_compiler() -> None:
    text = render(schema(PROTO3), "serialized")
    script = f"""
import sys
sys.modules["grpc_tools"] = None
from klamm.schemas import protobuf, schema
print(protobuf.codec(schema.Schema("PROTOBUF", {text!r})).decode(bytes([0, 16, 7])))
protobuf.codec(schema.Schema("PROTOBUF", "message A {{}}"))
"""
    done = subprocess.run([sys.executable, "-P", "-c", script], capture_output=True, text=True, check=False)
    assert done.stdout == "{'id': '7'}\n"
    assert done.stderr.endswith(f"needs grpcio-tools: {install_advice('klamm[registry]')}\n")
