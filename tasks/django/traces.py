"""Carries an OpenTelemetry trace from `enqueue` to the task.

The SDK's traced clients take it through the queue. This module covers the steps before and after that: the wait for a
commit or in the outbox, and the way to a child process.

OpenTelemetry is optional and costs time for each task, so nothing here has an effect unless the site has imported it.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, override

from ...client import AsyncProducer, ShareConsumer
from ..connection import Connection
from .message import Message

if TYPE_CHECKING:
    from opentelemetry.context import Context

type TraceContext = dict[str, str]
"""The headers that continue a trace, such as `traceparent`. It is empty outside of a trace."""


class TracedConnection(Connection):
    """A connection with the spans `send <topic>` and `process <topic>`."""

    @override
    def _producer_class(self) -> type[AsyncProducer[bytes, None]]:
        if not _is_used():
            return AsyncProducer
        from ...client import tracing

        return tracing.AsyncProducer

    @override
    def _consumer_class(self) -> type[ShareConsumer]:
        if not _is_used():
            return ShareConsumer
        from ...client import tracing

        return tracing.ShareConsumer


def current_context() -> TraceContext:
    """Returns what `continuing` needs to continue the current trace later, or in another process."""
    trace_context: TraceContext = {}
    if _is_used():
        from opentelemetry import propagate

        propagate.inject(trace_context)
    return trace_context


@contextmanager
def continuing(trace_context: TraceContext) -> Iterator[None]:
    """Puts the spans of this block into that trace. If the context is empty, they begin a new one."""
    if not _is_used():
        yield
        return
    from opentelemetry import context, propagate

    with _attached(propagate.extract(trace_context, context.Context())):
        yield


@contextmanager
def attempt_span(trace_context: TraceContext, message: Message, attempt_number: int) -> Iterator[None]:
    """Runs this block in a span `run <task>`."""
    if not _is_used():
        yield
        return
    from opentelemetry import trace

    tracer = trace.get_tracer("klamm")
    with continuing(trace_context), tracer.start_as_current_span(f"run {message.task}") as span:
        span.set_attribute("task.id", message.id)
        span.set_attribute("task.attempt", attempt_number)
        yield


def report(error: Exception, reason: str) -> None:
    """Marks the current span as failed."""
    if _is_used():
        from opentelemetry import trace

        span = trace.get_current_span()
        span.set_status(trace.StatusCode.ERROR, reason)
        span.set_attribute("error.type", type(error).__name__)
        span.record_exception(error)


@contextmanager
def suppressed() -> Iterator[None]:
    """Keeps the queries of this block from becoming traces."""
    if not _is_used():
        yield
        return
    from opentelemetry import context, trace

    # Not every instrumentation reads this key, and not every sampler follows an unsampled parent.
    quiet = context.set_value("suppress_instrumentation", True)
    unsampled = trace.NonRecordingSpan(trace.SpanContext(trace_id=1, span_id=1, is_remote=False))
    with _attached(trace.set_span_in_context(unsampled, quiet)):
        yield


@contextmanager
def _attached(new_context: Context) -> Iterator[None]:
    from opentelemetry import context

    token = context.attach(new_context)
    try:
        yield
    finally:
        context.detach(token)


def _is_used() -> bool:
    return "opentelemetry.trace" in sys.modules
