"""The catalog of a folder, and the failures of other catalogs."""

import sys
from types import SimpleNamespace

import pytest
from klamm.tables.iceberg.catalog import FolderCatalog, may_pass
from klamm.tables.iceberg.table import TableSettings
from klamm.tables.iceberg.tables import SinkTables


class ClientError(Exception):
    """Like botocore's."""

    def __init__(self, code, status):
        self.response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}


class UnreachableError(Exception):
    """Like the connection errors of botocore and Thrift, which are no OSError."""


@pytest.mark.parametrize(
    ("code", "status", "passes"),
    [("ThrottlingException", 400, True), ("ServiceUnavailable", 503, True), ("AccessDeniedException", 400, False)],
)
def test_glue_is_asked_again_unless_it_refuses(monkeypatch, code, status, passes):
    monkeypatch.setitem(sys.modules, "botocore.exceptions", SimpleNamespace(ClientError=ClientError))
    assert may_pass(ClientError(code, status)) == passes


@pytest.mark.parametrize(
    ("module", "name"),
    [("botocore.exceptions", "ConnectionError"), ("thrift.transport.TTransport", "TTransportException")],
)
def test_a_lost_connection_to_glue_or_hive_may_pass(monkeypatch, module, name):
    monkeypatch.setitem(sys.modules, module, SimpleNamespace(**{name: UnreachableError}))
    assert may_pass(UnreachableError())
    assert not may_pass(ValueError())


def test_a_percent_sign_in_the_folder_is_not_an_escape(tmp_path):
    FolderCatalog(tmp_path / "lake%41")
    assert [path.parent.name for path in tmp_path.rglob("catalog.db")] == ["lake%41"]


def test_a_new_table_leaves_the_expiry_of_snapshots_to_its_catalog(tmp_path):
    table = SinkTables(FolderCatalog(tmp_path), "default.orders", TableSettings("orders", "id"), upsert=False).main
    assert [name for name in table.iceberg.properties if name.startswith("history.expire.")] == []
