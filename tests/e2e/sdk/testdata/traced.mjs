// Runs the manual's recipe for OpenTelemetry beside the HTTP instrumentation. See javascript_test.go.

import assert from "node:assert/strict"
import { subscribe } from "node:diagnostics_channel"
import { createRequire } from "node:module"

const [recipe, client] = process.argv.slice(2)
const require = createRequire(import.meta.url)
const { SpanStatusCode, trace } = require("@opentelemetry/api")
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http")
const { NodeSDK } = require("@opentelemetry/sdk-node")

const spans = []
const spanProcessors = [{ onStart() {}, onEnd: span => spans.push(span) }]
const withoutExporters = { autoDetectResources: false, metricReaders: [], logRecordProcessors: [] }
new NodeSDK({ spanProcessors, instrumentations: [new HttpInstrumentation()], ...withoutExporters }).start()
require("node:http") // The instrumentation patches a module when it is required.
await import(recipe)

const { Table } = await import(client)
const table = new Table()
const tracer = trace.getTracer("test")
let httpRequests = 0
subscribe("http.client.request.start", () => httpRequests++)

/** Makes a call under a new span, and returns the names of that span's children, with the status of those that have failed. */
function childrenOf(call) {
	return tracer.startActiveSpan("request", async parent => {
		await call().catch(() => {})
		const children = spans.filter(span => span.parentSpanContext?.spanId === parent.spanContext().spanId)
		return children.map(({ name, status }) => (status.code === SpanStatusCode.ERROR ? `${name}: ${status.message}` : name))
	})
}

await table.put("text", "v")
assert.ok(spans.some(({ name }) => name === "POST"), "the HTTP instrumentation is not at work")
for (let before = -1, calls = 0; before !== httpRequests; calls++) {
	assert.ok(calls < 1000, "the table does not multiplex")
	before = httpRequests
	await table.get("text")
}

const gets = await Promise.all(Array.from({ length: 500 }, (_, i) => childrenOf(() => table.get(`k${i}`))))
assert.deepEqual(gets.map(names => names.filter(name => name !== "GET").join()), Array(500).fill("get"))
assert.deepEqual((await childrenOf(() => table.put("text", "v", { absent: true }))).at(-1), "put")
assert.deepEqual((await childrenOf(() => table.add("text"))).at(-1), "add: not_a_number")

const before = httpRequests
await table.get("logged")
assert.equal(httpRequests, before, "the last call was not multiplexed")
console.log(spans.at(-1).spanContext().traceId)
