"""Topics as DataFrames and as tables. It needs the extra `tables`, and `sink` needs the extra `iceberg`."""

from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from ..base.install_advice import install_advice

if find_spec("pyarrow") is None:
    raise ModuleNotFoundError(
        f"klamm.tables needs the package pyarrow: {install_advice('klamm[tables]')}", name="pyarrow"
    )

from ..schemas.registry_client import RegistryError, RegistrySettings
from ..schemas.schema import InvalidRecordError, InvalidSchemaError
from .iceberg import SinkError
from .scanning import Scan, scan
from .writing import write

__all__ = [
    "InvalidRecordError",
    "InvalidSchemaError",
    "RegistryError",
    "RegistrySettings",
    "Scan",
    "SinkError",
    "scan",
    "write",
]

if TYPE_CHECKING:
    from .iceberg.sink import sink as sink
else:

    def __getattr__(name: str) -> Any:
        """Imports `sink` when it is first used, because pyiceberg is optional and slow to import."""
        if name != "sink":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if find_spec("pyiceberg") is None:
            raise ModuleNotFoundError(f"the sink needs pyiceberg: {install_advice('klamm[iceberg]')}", name="pyiceberg")
        from .iceberg.sink import sink

        return sink
