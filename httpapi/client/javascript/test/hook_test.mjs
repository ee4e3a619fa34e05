// Tests the hook, against the node in DHT_ADDR. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { AsyncLocalStorage } from "node:async_hooks"
import { tracingChannel } from "node:diagnostics_channel"
import { once } from "node:events"
import http from "node:http"
import { test } from "node:test"
import { setTimeout } from "node:timers/promises"

const { Table } = await import(process.argv[2])
const channel = tracingChannel("pipelinedht:call")

/** Subscribes until the test ends, and returns a list that gets each call when it has ended. */
function subscribe(t, start = () => {}) {
	const ended = []
	const handlers = { start, asyncEnd: call => ended.push(call), error: () => assert.fail("the event error would show the error") }
	channel.subscribe(handlers)
	t.after(() => channel.unsubscribe(handlers))
	return ended
}

const summaryOf = calls => calls.splice(0).map(({ operation, key, prefix, outcome, code }) =>
	[operation, key && `key=${key}`, prefix && `prefix=${prefix}`, outcome, code].filter(Boolean).join(" "))

/** Returns a table behind a proxy, and the requests for /db that the proxy gets. It drops those for which isLost is true. */
async function proxiedTable(t, isLost = () => false, options = {}) {
	const requests = []
	const proxy = http.createServer((request, response) => {
		if (request.url.startsWith("/db")) requests.push(request)
		if (request.url.startsWith("/db") && isLost()) return request.socket.destroy()
		const copy = { method: request.method, headers: { ...request.headers, connection: "close" } }
		const forwarded = http.request(`http://${process.env.DHT_ADDR}${request.url}`, copy, reply => {
			reply.pipe(response.writeHead(reply.statusCode, reply.headers))
		})
		response.on("close", () => forwarded.destroy())
		request.pipe(forwarded.on("error", () => {}))
	})
	t.after(() => proxy.close().closeAllConnections())
	await once(proxy.listen(0, "127.0.0.1"), "listening")
	return { table: new Table(`127.0.0.1:${proxy.address().port}`, { token: "", ...options }), requests }
}

test("reports each operation once, sends its headers, and shows no value", async t => {
	const { table, requests } = await proxiedTable(t)
	const calls = subscribe(t, call => (call.headers.Operation = call.operation))
	const first = async items => { for await (const item of items) return item }

	for (const [run, ...want] of [
		[() => table.put("h/k", "secret"), "put key=h/k ok"],
		[() => table.get("h/k"), "get key=h/k ok"],
		[() => table.wait("h/k"), "wait key=h/k ok"],
		[() => table.renew("h/k", 100), "renew key=h/k ok"],
		[() => table.add("h/n"), "add key=h/n ok"],
		[() => table.increment("h/n"), "add key=h/n ok"],
		[() => table.lockHolder("h/lock"), "get key=h/lock ok"],
		[() => table.count("h/"), "count prefix=h/ ok"],
		[() => first(table.keys("h/")), "list prefix=h/ ok"],
		[() => first(table.records("h/")), "list prefix=h/ ok"],
		[() => first(table.watch("h/")), "watch prefix=h/ ok"],
		[() => first(table.follow("h/")), "watch prefix=h/ ok"],
		[async () => (await table.cache("h/")).close(), "watch prefix=h/ ok"],
		[() => table.batch([{ op: "get", key: "h/k" }, { op: "get", key: "h/k" }].values()), "batch ok"],
		[() => table.atomic([{ op: "get", key: "h/k" }].values()), "atomic ok"],
		[() => table.update(["h/k"], () => ({ "h/k": "secret" })), "batch ok", "put key=h/k ok"],
		[() => table.lock("h/lock", () => {}), "put key=h/lock ok", "delete key=h/lock ok"],
		[() => table.delete("h/k"), "delete key=h/k ok"],
		[() => table.deletePrefix("h/"), "delete_prefix prefix=h/ ok"],
	]) {
		await run()

		assert.deepEqual([...new Set(requests.splice(0).map(({ headers }) => headers.operation))], calls.map(call => call.operation))
		const fields = calls.flatMap(call => Object.keys(call).filter(name => call[name] !== undefined))
		assert.deepEqual(new Set(fields).difference(new Set(["operation", "key", "prefix", "headers", "outcome"])), new Set())
		assert.deepEqual(summaryOf(calls), want)
	}
})

test("reports the outcome and the code, across retries", async t => {
	let losses = 0
	const { table, requests } = await proxiedTable(t, () => losses-- > 0)
	await table.put("o/text", "text")
	const calls = subscribe(t, call => (call.headers.traceparent = "t"))
	const signal = AbortSignal.abort()

	await assert.rejects(table.add("o/n", 2, { max: 1 }), { name: "ConditionFailed" })
	await assert.rejects(table.add("o/text"), { status: 409 })
	await assert.rejects(table.put("o/k", 7), TypeError)
	await assert.rejects(table.batch([{ op: "put" }]), TypeError)
	await assert.rejects(table.get("o/k", { signal }), { name: "AbortError" })
	await assert.rejects(table.put("o/k", "v", { signal }), { name: "AbortError" })
	losses = 1
	await assert.rejects(table.put("o/k", "v"), { name: "Unknown" })
	losses = 2
	assert.equal(await table.add("o/n"), 1)

	assert.deepEqual(summaryOf(calls), [
		"add key=o/n condition_failed out_of_bounds", "add key=o/text not_done not_a_number", "get key=o/k not_done",
		"put key=o/k unknown", "put key=o/k unknown", "add key=o/n ok",
	])
	assert.deepEqual(requests.slice(-3).map(({ headers }) => headers.traceparent), ["t", "t", "t"])
})

test("keeps the idempotency keys of retryAllWrites and of a lock", async t => {
	const retrying = await proxiedTable(t, undefined, { retryAllWrites: true })
	const plain = await proxiedTable(t)
	subscribe(t)

	await retrying.table.put("i/k", "v")
	await plain.table.lock("i/lock", () => {})

	assert.ok(retrying.requests[0].headers["idempotency-key"], "the put has no idempotency key")
	assert.match(plain.requests[0].headers["dht-idempotency"] ?? "", /^key=/)
})

test("reports no renewal of a lock, and no reconnection of a watch", async t => {
	const { table, requests } = await proxiedTable(t)
	const calls = subscribe(t)
	const countOf = isMatch => requests.filter(isMatch).length

	using _cache = await table.cache("r/")
	requests[0].socket.destroy()
	await table.lock("r/lock", async () => {
		while (countOf(({ method }) => method === "PATCH") < 1 || countOf(({ url }) => url.includes("watch")) < 2) await setTimeout(10)
	}, { ttl: 9 })

	assert.deepEqual(summaryOf(calls), ["watch prefix=r/ ok", "put key=r/lock ok", "delete key=r/lock ok"])
})

test("drops headers that are invalid or would change the call", async t => {
	const { table, requests } = await proxiedTable(t)
	await table.put("d/k", "v")
	const added = {
		"baggage": "a=1", "If-Match": '"1"', "if-none-match": "*", "DHT-TTL": "1", "Host": "other", "Connection": "close",
		"Content-Length": "0", "content-type": "a/b", "Transfer-Encoding": "chunked", "Authorization": "Bearer t", "prefer": "wait=9",
		"Idempotency-Key": "i", "accept-encoding": "gzip", "Expect": "100-continue", "Range": "bytes=0-0", "Upgrade": "h2c",
		"split": "a\nIf-Match: *", "end": "a\n", "a b": "c", "a:b": "c", "": "c", "\u212a": "c", "wide": "日", "object": {}, "long": "a".repeat(20_000),
	}
	subscribe(t, call => Object.assign(call.headers, added))

	await table.put("d/k", "v")

	assert.deepEqual(requests[1].headers, { ...requests[0].headers, "baggage": "a=1", "dht-cluster": requests[1].headers["dht-cluster"] })
})

test("starts in the caller's context, also for queued calls and later pages", async t => {
	const table = new Table()
	const keys = Array.from({ length: 1001 }, (_, i) => `c/${i}`)
	await table.batch(keys.map(key => ({ op: "put", key })))
	const caller = new AsyncLocalStorage()
	const calls = subscribe(t, call => (call.caller = caller.getStore()))

	await Promise.all(keys.map(key => caller.run(key, () => table.get(key))))
	assert.deepEqual(calls.splice(0).filter(call => call.caller === call.key).length, keys.length)

	const listing = table.keys("c/")
	await caller.run("first", () => listing.next())
	await caller.run("rest", () => Array.fromAsync(listing))
	assert.deepEqual(calls.map(call => call.caller), ["first", "rest"])
})

test("runs the call, but not its caller, in a bound store", async t => {
	const store = new AsyncLocalStorage()
	channel.start.bindStore(store, call => call.operation)
	t.after(() => channel.start.unbindStore(store))
	const seen = []
	function* operations() {
		seen.push(store.getStore())
		yield { op: "get", key: "b/k" }
	}

	await new Table().batch(operations())

	assert.deepEqual([...seen, store.getStore()], ["batch", undefined])
})

test("returns a write's outcome although subscribers throw", async t => {
	const uncaught = []
	process.setUncaughtExceptionCaptureCallback(error => uncaught.push(error.message))
	t.after(() => process.setUncaughtExceptionCaptureCallback(null))
	const fail = call => {
		call.headers = null
		throw new Error("bad tracer")
	}
	channel.subscribe({ start: fail, asyncEnd: fail })
	t.after(() => channel.unsubscribe({ start: fail, asyncEnd: fail }))

	assert.equal(await new Table().add("e/n"), 1)

	await setTimeout(0)
	assert.deepEqual(uncaught, ["bad tracer", "bad tracer"])
})
