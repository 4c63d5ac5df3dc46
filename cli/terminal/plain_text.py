"""Keeps typer from importing pydantic for parameters that need no conversion.

typer 0.30 passes every parameter through pydantic, even one that is absent or plain text. Importing pydantic takes a
fifth of the time of `klamm topics list`. typer has no public way around that, so this module uses its internals, and
only in the version that it was written for. With any other version, commands work the same.
"""

from __future__ import annotations

from typing import Any, Final

import typer

IS_SUPPORTED: Final = typer.__version__.startswith("0.30.")


class _Conversion:
    """Stands in for the conversion of one parameter, and creates the real one only when a value needs it."""

    def coerce(self, value: Any, param: Any, ctx: Any) -> Any:
        if value is None:
            return () if param.multiple or param.nargs == -1 else None
        kind = param.type_descriptor
        if kind.parameter_info.parser is None:
            if kind.validation_annotation is str and type(value) is str:
                return value
            if kind.validation_annotation == list[str]:
                return list(value)
        param._runtime_param = None
        return param.get_runtime_param().coerce(value, param=param, ctx=ctx)


def convert_on_demand(command: Any, ctx: Any) -> None:
    """Applies the shortcut to the parameters of a command."""
    if IS_SUPPORTED:
        for parameter in command.get_params(ctx):
            parameter._runtime_param = _Conversion()
