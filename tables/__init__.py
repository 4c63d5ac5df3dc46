"""Topics as DataFrames and as tables. It needs the extra `tables`, and `sink` needs the extra `iceberg`."""

from importlib.util import find_spec

if find_spec("pyarrow") is None:
    raise ModuleNotFoundError("klamm.tables needs the package pyarrow: pip install 'klamm[tables]'", name="pyarrow")

from ..schemas.registry_client import RegistryError, RegistrySettings
from ..schemas.schema import InvalidRecordError, InvalidSchemaError
from .scanning import Scan, scan
from .writing import write

__all__ = ["InvalidRecordError", "InvalidSchemaError", "RegistryError", "RegistrySettings", "Scan", "scan", "write"]
