"""Sets up Sentry and OpenTelemetry. They write to the files `events` and `spans`, but only when they are flushed."""

import json

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter, SpanExportResult
from sentry_sdk.transport import Transport


def append(path, line):
    with open(path, "ab", buffering=0) as file:
        file.write(f"{line}\n".encode())


class EventFile(Transport):
    def __init__(self, options):
        super().__init__(options)
        self._events = []

    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            self._events.append(event)

    def flush(self, timeout, callback=None):
        while self._events:
            append("events", json.dumps(self._events.pop(0)))


class SpanFile(SpanExporter):
    def export(self, spans):
        for span in spans:
            append("spans", span.to_json(indent=None))
        return SpanExportResult.SUCCESS


sentry_sdk.init(dsn="http://key@127.0.0.1:1/1", transport=EventFile)
provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(SpanFile(), schedule_delay_millis=600_000))
trace.set_tracer_provider(provider)
