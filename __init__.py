"""Klamm: a replicated, partitioned log that speaks Kafka's protocol."""

from . import compiled as compiled  # its finder must be there before the modules that it finds

# Each build writes this file (setup.py). Asking the package's metadata instead would slow down every start.
try:
    from ._version import __version__ as __version__  # type: ignore[import-not-found, unused-ignore]
except ImportError:
    __version__ = "0+unknown"
