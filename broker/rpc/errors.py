"""Ends gRPC calls with a Kafka error: with a status, a message, and the error code in the trailing metadata."""

from collections.abc import Sequence
from typing import Any, NoReturn

import grpc

from ...proto.access_control import Operation
from ...proto.errors import ERROR_CODE_KEY, ERROR_TABLE, ErrorCode, KafkaError
from ...transport.ended_calls import Context, end_call
from .refusals import DENIALS_OF_CALL

__all__ = ["Context", "abort", "abort_with", "abort_without", "check_count", "ending_with"]


async def abort(context: Context, code: ErrorCode, message: str = "") -> NoReturn:
    """Ends the call with the gRPC status of `code`. A refusal names the permission that the client has lacked."""
    if denials := DENIALS_OF_CALL.get():
        message = denials.explain(code, message)
    await end_call(context, *ending_with(code, message))


def ending_with(code: ErrorCode, message: str = "") -> tuple[grpc.StatusCode, str, tuple[tuple[str, str], ...]]:
    """Returns the status, the message and the trailing metadata of a call that ends with this error."""
    info = ERROR_TABLE[code]
    status = grpc.StatusCode[info.grpc_status]
    return status, f"{code.name}: {message or info.message}", ((ERROR_CODE_KEY, str(int(code))),)


async def abort_without(context: Context, operation: Operation) -> NoReturn:
    """Ends the call of a client that lacks a permission to the cluster."""
    error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    await abort(context, error, f"{error.message}; that takes {operation.label} on the cluster")


async def abort_with(context: Context, error: KafkaError) -> NoReturn:
    await abort(context, error.error_code, str(error))


async def check_count(context: Context, items: Sequence[Any], limit: int, what: str) -> None:
    """Ends the call if the request has more than `limit` items, because serving them would delay other clients."""
    if len(items) > limit:
        await abort(
            context, ErrorCode.INVALID_REQUEST, f"the request has {len(items)} {what}, but at most {limit} are allowed"
        )
