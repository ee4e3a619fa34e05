"""Runs the manual's recipe for OpenTelemetry, which is the file in argv[1]. See python_test.go."""

import asyncio
import contextlib
import runpy
import sys
from unittest import mock

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import dht

exporter = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("application")

recipe = runpy.run_path(sys.argv[1])


async def request(table: dht.AsyncTable, name: str) -> None:
    with tracer.start_as_current_span(name):
        await table.put(name, "v")
        async for _ in table.keys(name):
            await table.get(name)


async def concurrent_requests() -> None:
    async with dht.AsyncTable(hook=recipe["traced"]) as table:
        await asyncio.gather(request(table, "one"), request(table, "two"))


with tracer.start_as_current_span("sync"), mock.patch("dht._nodes._head", wraps=dht._nodes._head) as head:
    with contextlib.suppress(dht.ConditionFailed):
        recipe["table"].add("hits", max=0)
    with contextlib.suppress(dht.TableError):
        recipe["table"].put("hits", "v", ttl=0)
asyncio.run(concurrent_requests())

spans = exporter.get_finished_spans()
names = {span.context.span_id: span.name for span in spans}
calls = [span for span in spans if span.kind == trace.SpanKind.CLIENT]
for span, sent in zip(calls[1:3], head.call_args_list):
    traceparent = f"traceparent: 00-{span.context.trace_id:032x}-{span.context.span_id:016x}-"
    assert traceparent.encode() in dht._nodes._head(*sent.args), sent

lines = (f"{names[span.parent.span_id] if span.parent else 'root'}/{span.name}:{span.status.status_code.name}"
         for span in calls)
print(*sorted(lines), end="")
