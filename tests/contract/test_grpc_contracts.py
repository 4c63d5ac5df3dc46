"""The gRPC contracts stay compatible with every release. CONTRIBUTING.md says what to do if they do not."""

from __future__ import annotations

from pathlib import Path

import pytest
from contract.grpc_contracts import CONTRACTS, breaking_changes, record
from harness.repository import RELEASES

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
def test_nothing_that_a_release_has_promised_is_broken() -> None:
    broken = {baseline.stem: breaking_changes(CONTRACTS, baseline) for baseline in RELEASES.glob("*.binpb")}
    assert "0.1.0" in broken
    assert not any(broken.values()), f"See 'Compatibility' in CONTRIBUTING.md: {broken}"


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
    assert rule in dict(breaking_changes(tmp_path, example_baseline))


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
    assert breaking_changes(tmp_path, example_baseline) == []
