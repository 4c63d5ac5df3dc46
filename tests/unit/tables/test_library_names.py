"""pyiceberg still has the private names that tables/iceberg/library_names.py uses."""

import inspect
from collections.abc import Callable
from pathlib import Path
from typing import Any


def parameters(function: Callable[..., Any]) -> list[str]:
    return list(inspect.signature(function).parameters)


def test_a_transaction_has_each_name(tmp_path: Path) -> None:
    import pyarrow as pa
    from klamm.tables.iceberg.catalog import FolderCatalog

    transaction = FolderCatalog(tmp_path).create_table("default.t", pa.schema({"n": pa.int64()})).transaction()
    assert transaction._updates == ()
    assert transaction._requirements == ()
    assert transaction._table.io
    transaction.update_snapshot().merge_append().commit()
    assert transaction._updates
    assert transaction._requirements


def test_a_snapshot_producer_has_each_name() -> None:
    from pyiceberg.manifest import ManifestWriterV2
    from pyiceberg.table.update.snapshot import _MergeAppendFiles

    assert parameters(_MergeAppendFiles._manifests) == parameters(_MergeAppendFiles._existing_manifests) == ["self"]
    assert parameters(_MergeAppendFiles._process_manifests) == ["self", "manifests"]
    assert parameters(_MergeAppendFiles._commit) == ["self"]
    assert parameters(_MergeAppendFiles._summary) == ["self", "snapshot_properties"]
    assert isinstance(ManifestWriterV2._meta, property)


def test_functions_take_the_arguments_that_klamm_passes() -> None:
    from pyiceberg.catalog import MetastoreCatalog
    from pyiceberg.io.pyarrow import _dataframe_to_data_files, _read_all_delete_files

    assert parameters(_read_all_delete_files) == ["io", "tasks"]
    assert parameters(_dataframe_to_data_files)[:4] == ["table_metadata", "df", "io", "write_uuid"]
    assert parameters(MetastoreCatalog._delete_old_metadata) == ["io", "base", "metadata"]


def test_a_rest_catalog_has_a_session() -> None:
    from pyiceberg.catalog.rest import RestCatalog

    assert "self._session." in inspect.getsource(RestCatalog.commit_table)
