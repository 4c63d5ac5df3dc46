"""The embedded catalog of a folder, and what the sink has to know about the other catalogs of pyiceberg."""

import io
import os
import re
import sys
import uuid
import weakref
from pathlib import Path
from typing import Any, Final, override

from pyiceberg import exceptions
from pyiceberg.catalog import Catalog
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.catalog.sql import SqlCatalog
from pyiceberg.io.pyarrow import PyArrowFileIO
from pyiceberg.table import Table
from sqlalchemy import URL
from sqlalchemy.exc import DBAPIError

from ...base.operating_system import sync_fully
from ...schemas.registry_client import RegistryUnavailableError
from . import SinkError
from .library_names import set_timeout

NAMESPACE: Final = "default"
_REQUEST_SECONDS_MAX: Final = 60
_CONNECTION_ERRORS: Final = (
    ("botocore.exceptions", "ConnectionError"),
    ("botocore.exceptions", "HTTPClientError"),
    ("thrift.transport.TTransport", "TTransportException"),
)
"""Those of Glue and Hive, which pyiceberg passes on, and which are no `OSError`."""
_GLUE_BUSY: Final = ("ThrottlingException", "OperationTimeoutException", "InternalServiceException")
"""Glue sends these with the status 400."""
_REFUSALS: Final = (
    PermissionError,
    exceptions.BadRequestError,
    exceptions.UnauthorizedError,
    exceptions.ForbiddenError,
)


def open_catalog(where: str | os.PathLike[str] | Catalog) -> Catalog:
    """Returns the catalog of a folder, or the given one."""
    if isinstance(where, RestCatalog):  # it has no timeout, so a lost response would block the sink forever
        set_timeout(where, _REQUEST_SECONDS_MAX)
    return where if isinstance(where, Catalog) else FolderCatalog(where)


def may_pass(error: Exception) -> bool:
    """Returns True for a failure of the catalog, the storage or the registry that another attempt may overcome."""
    passing = (OSError, DBAPIError, exceptions.RESTError, exceptions.CommitFailedException, RegistryUnavailableError)
    if _is_instance(error, "botocore.exceptions", "ClientError"):
        return _is_glue_busy(vars(error)["response"])
    if any(_is_instance(error, module, name) for module, name in _CONNECTION_ERRORS):
        return True
    return isinstance(error, passing) and not isinstance(error, _REFUSALS)


def _is_instance(error: Exception, module: str, name: str) -> bool:
    """Checks for a class of an optional library. One that has not been imported has raised nothing."""
    return isinstance(error, getattr(sys.modules.get(module), name, ()))


def _is_glue_busy(response: dict[str, Any]) -> bool:
    status: int = response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
    return status in (408, 429) or status >= 500 or response.get("Error", {}).get("Code") in _GLUE_BUSY


class FolderCatalog(SqlCatalog):  # type: ignore[misc]
    """SQLite's catalog in `catalog.db`. The table `default.NAME` is in the folder NAME beside it."""

    def __init__(self, folder: str | os.PathLike[str]) -> None:
        path = Path(folder).resolve()
        if re.search(r"://|[?#]", f"{folder} {path}"):
            raise SinkError(f"{folder} must be a local folder without ? or # in its path; a bucket needs a catalog")
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._url = f"file://{path.as_posix()}"
        file_io = {"py-io-impl": f"{__name__}.{DurableFileIO.__name__}"}
        uri = URL.create("sqlite", database=str(path / "catalog.db")).render_as_string()
        super().__init__("klamm", uri=uri, warehouse=self._url, **file_io)
        weakref.finalize(self, self.engine.dispose)
        self.create_namespace_if_not_exists(NAMESPACE, {"location": self._url})

    def load_table(self, identifier: Any) -> Table:
        """Loads a table, and updates the version hint, by which DuckDB and polars read a table from its path.

        It looks at the catalog again after it has written the hint, so a slow process never leaves an older one.
        """
        while True:
            try:
                table = super().load_table(identifier)
            except FileNotFoundError as error:
                advice = "if the table's folder was moved or deleted, put it back or choose another table"
                raise FileNotFoundError(f"{advice}: {error}") from None
            newest = _path_of(table.metadata_location)
            if _path_of(self._url) not in newest.parents:  # it would write to the original's files
                raise SinkError(f"the folder was moved or copied, but its table is still at {table.location()}")
            hint = newest.with_name("version-hint.text")
            text = newest.name.removesuffix(".metadata.json").encode()
            if hint.exists() and hint.read_bytes() == text:
                return table
            unfinished = hint.with_name(f"{file_id(table)}.hint")
            with _DurableFile(unfinished, "w") as file:
                file.write(text)
            unfinished.replace(hint)


def _path_of(location: str) -> Path:
    """Returns the path in a local URL. Java writes file:/a, and Python file:///a (RFC 8089)."""
    return Path(re.sub(r"^file:(//)?", "", location))


def file_id(table: Table) -> uuid.UUID:
    """Returns a new id for the name of a file. It ends with `file_mark`."""
    return uuid.UUID(bytes=os.urandom(8) + table.metadata.table_uuid.bytes[8:])


def file_mark(table: Table) -> str:
    """Returns a part of the table's UUID. Only a file with it in its name is known to be from a sink of this table."""
    *_, clock_sequence, node = str(table.metadata.table_uuid).split("-")  # its last 8 bytes
    return f"{clock_sequence}-{node}"


class DurableFileIO(PyArrowFileIO):  # type: ignore[misc]
    """Syncs each new file. SQLite syncs a commit, so after a power failure it could name files that are empty."""

    def new_output(self, location: str) -> Any:
        output = super().new_output(location)
        path = _path_of(location)
        warehouse = _path_of(self.properties["warehouse"])
        if warehouse in path.parent.parents:  # that folder may have existed before, and be open to all accounts
            table_folder = warehouse / path.relative_to(warehouse).parts[0]
            table_folder.mkdir(mode=0o700, exist_ok=True)
        path.parent.mkdir(parents=True, exist_ok=True)
        output.create = lambda overwrite=False: io.BufferedWriter(_DurableFile(path, "w" if overwrite else "x"))
        return output


class _DurableFile(io.FileIO):
    @override
    def close(self) -> None:
        if not self.closed:
            sync_fully(self.fileno())
            if os.name == "posix":
                folder = os.open(Path(str(self.name)).parent, os.O_RDONLY)
                sync_fully(folder)
                os.close(folder)
        super().close()
