"""The gRPC contracts stay compatible with every release. See docs/contributing/compatibility.md."""

import shutil
from pathlib import Path

import pytest
from contract.earlier_build import copy_contracts, earlier_build
from contract.grpc_contracts import CONTRACTS, broken_between_nodes, broken_for_good, record
from harness.repository import RELEASES, ROOT

pytestmark = pytest.mark.job("tools")

EXAMPLE = """
syntax = "proto3";
package shop;
enum State { OPEN = 0; PAID = 1; }
message Order { int64 id = 1; int64 cents = 2; oneof payment { string card = 3; } }
message Receipt {}
service Shop { rpc Buy(Order) returns (Receipt); }
"""


@pytest.mark.job("slow")
def test_clients_and_stored_messages_fit_every_baseline() -> None:
    broken = {baseline.stem: broken_for_good(CONTRACTS, baseline) for baseline in RELEASES.glob("*.binpb")}
    assert broken.keys() >= {"0.1.dev3232+g607f01879", "0.1.dev4006+ga2b09e686"}
    assert not any(broken.values()), f"See docs/contributing/compatibility.md: {broken}"


@pytest.mark.job("slow")
def test_messages_between_nodes_fit_the_previous_release(tmp_path: Path) -> None:
    copy_contracts(ROOT, earlier_build(ROOT), tmp_path)
    record(tmp_path, tmp_path / "previous.binpb")
    assert broken_between_nodes(CONTRACTS, tmp_path / "previous.binpb") == [], "See docs/contributing/compatibility.md."


@pytest.mark.parametrize(
    ("file", "message", "may_go"),
    [
        ("replication", "HighWatermarksResponse", True),
        ("controller", "BrokerHeartbeat", True),
        ("controller", "DescribeQuorumResponse", False),  # clients call it
        ("links", "LinkEnd", False),  # clients get it inside other messages
        ("raft", "Voter", False),  # it is stored
        ("rounds", "RoundTail", False),
        ("broker", "ListOffsetsResponse", False),
    ],
)
def test_a_reserved_field_may_go_only_between_nodes(tmp_path: Path, file: str, message: str, may_go: bool) -> None:
    for each in CONTRACTS.glob("*.proto"):
        shutil.copy(each, tmp_path)
    source = tmp_path / f"{file}.proto"
    text = source.read_text()
    opening = f"message {message} {{"
    assert opening in text
    source.write_text(text.replace(opening, f"{opening} bool unused = 999;"))
    baseline = tmp_path / "baseline.binpb"
    record(tmp_path, baseline)

    source.write_text(text.replace(opening, f"{opening} reserved 999;"))
    assert broken_between_nodes(tmp_path, baseline) == []
    assert list(dict(broken_for_good(tmp_path, baseline))) == ([] if may_go else ["FIELD_NO_DELETE"])


@pytest.fixture(scope="module")
def example_baseline(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("example")
    (folder / "shop.proto").write_text(EXAMPLE)
    baseline = folder / "baseline.binpb"
    record(folder, baseline)
    return baseline


@pytest.mark.parametrize(
    ("old", "new", "rule"),
    [
        pytest.param("int64 cents = 2;", "reserved 2;", "FIELD_NO_DELETE", id="removed field"),
        pytest.param("cents = 2", "cents = 4", "FIELD_NO_DELETE", id="renumbered field"),
        pytest.param("id = 1; int64 cents = 2", "id = 2; int64 cents = 1", "FIELD_SAME_NAME", id="swapped fields"),
        pytest.param("int64 cents", "sint64 cents", "FIELD_SAME_TYPE", id="changed type"),
        pytest.param("rpc Buy(Order) returns (Receipt);", "", "RPC_NO_DELETE", id="removed method"),
        pytest.param("Buy(Order)", "Buy(Receipt)", "RPC_SAME_REQUEST_TYPE", id="changed request"),
        pytest.param("(Receipt)", "(stream Receipt)", "RPC_SAME_SERVER_STREAMING", id="streamed response"),
        pytest.param("PAID = 1", "PAID = 2", "ENUM_VALUE_NO_DELETE", id="renumbered enum value"),
        pytest.param("PAID = 1", "LOST = 1", "ENUM_VALUE_SAME_NAME", id="reused enum value"),
    ],
)
def test_a_breaking_change_is_noticed(example_baseline: Path, tmp_path: Path, old: str, new: str, rule: str) -> None:
    (tmp_path / "shop.proto").write_text(EXAMPLE.replace(old, new))
    assert rule in dict(broken_for_good(tmp_path, example_baseline))
    if new != "reserved 2;":
        between_nodes = rule.replace("FIELD_NO_DELETE", "FIELD_NO_DELETE_UNLESS_NUMBER_RESERVED")
        assert between_nodes in dict(broken_between_nodes(tmp_path, example_baseline))


def test_additions_pass(example_baseline: Path, tmp_path: Path) -> None:
    extended = EXAMPLE
    for declaration, addition in {
        "PAID = 1;": "SENT = 2;",
        "int64 cents = 2;": "string note = 4;",
        "string card = 3;": "string voucher = 5;",
        "message Receipt {}": "message Refund {}",
        "returns (Receipt);": "rpc Cancel(Order) returns (Refund);",
    }.items():
        assert declaration in extended
        extended = extended.replace(declaration, f"{declaration} {addition}")
    (tmp_path / "shop.proto").write_text(extended)
    (tmp_path / "stock.proto").write_text('syntax = "proto3"; package shop; message Item {}')
    assert broken_for_good(tmp_path, example_baseline) == []
    assert broken_between_nodes(tmp_path, example_baseline) == []
