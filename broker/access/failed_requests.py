"""Reports a coordinator whose requests keep ending in errors that Klamm does not expect.

The client only loses its connection or gets UNKNOWN, and tries again for ever. Nothing else shows it in the status.
"""

import inspect
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

from ...base.background import note_failed_request
from ...proto.errors import KafkaError


def reports_failures[View: type](name: str) -> Callable[[View], View]:
    """Makes the async methods of a class report their unexpected errors under this name."""

    def decorate(view: View) -> View:
        for attribute, method in list(vars(view).items()):
            if inspect.iscoroutinefunction(method):
                setattr(view, attribute, _reporting(method, name))
        return view

    return decorate


def _reporting(method: Callable[..., Awaitable[Any]], name: str) -> Callable[..., Awaitable[Any]]:
    @wraps(method)
    async def reporting(*arguments: Any, **keywords: Any) -> Any:
        try:
            return await method(*arguments, **keywords)
        except KafkaError:
            raise
        except Exception as error:
            note_failed_request(name, error)
            raise

    return reporting
