// Tests that real mocks and tracers see every call of pipelinedht/node with default options. It needs a node at DHT_ADDR, and
// runs one of the observers below, because each patches the whole process. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { subscribe } from "node:diagnostics_channel"
import { createRequire } from "node:module"
import { test } from "node:test"

const [observer, entry] = process.argv.slice(2)
const { Table } = await import(entry)
const require = createRequire(import.meta.url) // Unlike import, it finds the global packages in NODE_PATH.
const origin = `http://${process.env.DHT_ADDR}`
const patience = { timeout: 60_000 }
const calls = 40 // more than go alone before a shared connection is opened

/** Each function starts an observer of the writes to a key. Its result has their count, and a function that ends the observer. */
const observers = {
	nock(name, key) {
		const nock = require(name).default ?? require(name)
		const seen = { count: 0, stop: () => nock.restore() }
		if (!nock.isActive()) nock.activate()
		nock(origin, { allowUnmocked: true }).persist().post(`/db/${key}`).reply(() => {
			seen.count++
			return [200, "", { "DHT-Served-By": "mock", ETag: '"1"' }]
		})
		return seen
	},

	msw(name, key) {
		const { http } = require(name)
		const server = require(`${name}/node`).setupServer(http.post(`${origin}/db/${key}`, () => {
			seen.count++
			return new Response("", { headers: { "DHT-Served-By": "mock", ETag: '"1"' } })
		}))
		const seen = { count: 0, stop: () => server.close() }
		server.listen({ onUnhandledRequest: "bypass", onUnhandledFrame: "bypass" })
		return seen
	},

	opentelemetry(_, key) {
		const { NodeSDK } = require("@opentelemetry/sdk-node")
		const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http")
		const onEnd = span => (seen.count += Number(span.attributes["url.full"]?.endsWith(`/db/${key}`)))
		const instrumentation = new HttpInstrumentation()
		const withoutExporters = { autoDetectResources: false, metricReaders: [], logRecordProcessors: [] }
		new NodeSDK({ spanProcessors: [{ onStart() {}, onEnd }], instrumentations: [instrumentation], ...withoutExporters }).start()
		require("node:http") // The instrumentation patches a module when it is required.
		const seen = { count: 0, stop: () => instrumentation.disable(), isTracer: true }
		return seen
	},
}

const [kind, olderRelease] = observer.split("-")
const start = key => observers[kind](observer, key)

async function repeat(call) {
	for (let i = 0; i < calls; i++) await call()
}

let httpRequests = 0
subscribe("http.client.request.start", () => httpRequests++)

async function assertMultiplexes(table) {
	await repeat(() => table.get("k"))
	const before = httpRequests
	await table.get("k")
	assert.equal(httpRequests, before, "the table does not multiplex")
}

test(`${observer} sees every call of a table that has multiplexed`, patience, async () => {
	const table = new Table()
	await assertMultiplexes(table)
	const key = `${observer}-${crypto.randomUUID()}`

	const seen = start(key)
	await repeat(() => table.put(key, "v"))
	await repeat(() => table.get("k")) // A mock passes these on to the node, which may offer to multiplex.
	await Promise.all(Array.from({ length: calls }, () => table.put(key, "v")))
	await table.get("k") // A span ends after its call has returned.
	seen.stop()

	assert.equal(seen.count, 2 * calls)
	assert.equal((await table.get(key))?.text, seen.isTracer ? "v" : undefined)
	await assertMultiplexes(table)
})

// These releases replace the agent. Passing on a request for an offer used to hang them.
if (olderRelease) {
	test(`${observer} passes on the calls of a table with merge: true`, patience, async t => {
		t.after(start("unused").stop)
		const table = new Table([], { merge: true })
		const key = crypto.randomUUID()

		await repeat(() => table.add(key))

		assert.equal((await table.get(key)).text, String(calls))
	})
}
