// Tests pipelinedht/express without a web server, on the cluster of DHT_ADDR. The argument is an address without a node.
import assert from "node:assert/strict"
import { createRequire } from "node:module"
import { test } from "node:test"
import { setTimeout } from "node:timers/promises"
import { promisify } from "node:util"

import { LimitStore, SessionStore } from "pipelinedht/express"
import { Table } from "pipelinedht/node"

import { logOutEverywhere } from "./guide.mjs"

// Users have stored sessions in this format. Never change these lines.
const id = "express-id"
const hash = "4210dfdaeab43670e64970a324c5c9b06e0e8bcb8c284cae435b8a967d285078"
const key = `sessions/${hash}`
const value = '{"cookie":{"originalMaxAge":7200000,"expires":"2020-01-01T00:00:00.000Z","httpOnly":true,"path":"/"},"user":"anna"}'

const table = new Table()
const sessions = new SessionStore(table)

const call = (store, method, ...more) => promisify(store[method]).call(store, id, ...more)
const hoursLeft = async (ofKey = key) => Math.round((await table.get(ofKey)).ttl / 3600)

test("a session is read and saved in the stored format, also if renewals have outdated its cookie", async () => {
	await table.put(key, value)
	const session = await call(sessions, "load")
	session.user = "bert"
	await call(sessions, "set", session)

	assert.equal((await table.get(key)).text, value.replace("anna", "bert"))
	assert.equal(await hoursLeft(), 2)
})

test("a session without maxAge lives for the option ttl", async () => {
	const session = { cookie: { originalMaxAge: null } }
	await call(sessions, "set", session)
	assert.equal(await hoursLeft(), 24)

	await call(new SessionStore(table, { ttl: 3 * 3600 }), "touch", session)
	assert.equal(await hoursLeft(), 3)
})

test("without originalMaxAge, a session lives until its cookie expires", async () => {
	const inAWeek = Date.now() + 7 * 24 * 3_600_000
	for (const expires of [inAWeek, new Date(inAWeek), new Date(inAWeek).toISOString()]) {
		await call(sessions, "set", { cookie: { expires } })
		assert.equal(await hoursLeft(), 7 * 24)
	}
})

test("touchAfter skips only a renewal that gains little", async t => {
	const renew = t.mock.method(table, "renew")
	for (const [touchAfter, ttl, renewals] of [
		// The cookie asks for 7200 s.
		[600, 7000, 0],
		[600, 6500, 1],
		[600, 9000, 1],
		[600, undefined, 1],
		[7200, 7000, 0],
		[7200, 6400, 1],
		[0, 7200, 1],
		[undefined, 7200, 1],
	]) {
		const store = new SessionStore(table, { touchAfter })
		await table.put(key, value, { ttl })
		renew.mock.resetCalls()

		await call(store, "touch", await call(store, "load"))
		assert.equal(renew.mock.callCount(), renewals, `touchAfter ${touchAfter}, with ${ttl} s left`)
	}
})

test("touchAfter counts the time that the page took, and allows for the rounding of a TTL", async t => {
	const store = new SessionStore(table, { touchAfter: 600 })
	const clock = t.mock.method(Date, "now")
	const renew = t.mock.method(table, "renew", async () => {})
	t.mock.method(table, "get", async () => ({ text: value, ttl: 7200 }))

	for (const [pageSeconds, originalMaxAge, renewals] of [[599, 7_200_000, 0], [599.6, 7_200_000, 1], [0, 7_199_600, 0]]) {
		clock.mock.mockImplementation(() => 0)
		const session = await store.get(id)
		session.cookie.originalMaxAge = originalMaxAge

		clock.mock.mockImplementation(() => pageSeconds * 1000)
		renew.mock.resetCalls()
		await store.touch(id, session)
		assert.equal(renew.mock.callCount(), renewals, `after ${pageSeconds} s, with a cookie for ${originalMaxAge} ms`)
	}
})

test("touchAfter forgets the expiry that a save has replaced", async () => {
	const store = new SessionStore(table, { touchAfter: 600 })
	for (const awaitsSave of [true, false]) {
		await table.put(key, value, { ttl: 7200 })
		const session = await store.get(id)

		session.cookie.originalMaxAge = 3_600_000
		const saved = store.set(id, session)
		if (awaitsSave) await saved.then(() => setTimeout())

		session.cookie.originalMaxAge = 7_200_000
		await store.touch(id, session)
		assert.equal(await hoursLeft(), 2)
	}
})

test("touchAfter does not take one session's expiry for another's", async () => {
	const store = new SessionStore(table, { touchAfter: 600 })
	await table.put(key, value, { ttl: 3600 })
	await store.set("another", JSON.parse(value))

	await store.touch(id, await store.get("another"))
	assert.equal(await hoursLeft(), 2)
})

test("a call without a callback returns a promise", async () => {
	await sessions.set(id, { user: "anna" })
	assert.deepEqual(await sessions.get(id), { user: "anna" })

	await sessions.destroy(id)
	assert.equal(await table.get(key), null)
})

test("a failure is logged if nobody may be waiting for it, and ends no process", async t => {
	const log = t.mock.method(console, "error", () => {})
	const store = new SessionStore(table, { prefix: "forbidden/" })
	const limits = new LimitStore(table, { prefix: "forbidden/" })

	for (const fail of [
		() => store.get(id),
		() => store.set(id, {}),
		() => store.set(id, { notJSON: 1n }),
		() => store.set(id, { cookie: { originalMaxAge: -1 } }),
		() => store.touch(id, {}),
		() => store.destroy(id),
		() => limits.decrement(id),
		() => limits.resetKey(id),
	]) {
		// The test runner fails if a rejection is not handled.
		const logged = new Promise(resolve => log.mock.mockImplementation((_, error) => resolve(error)))
		const outcome = fail()
		const error = await logged
		await setTimeout()
		await assert.rejects(outcome, error)
	}
})

test("the guide ends all sessions of one user", async () => {
	for await (const ofDjango of table.keys("sessions/")) await table.delete(ofDjango) // They are not JSON.

	const users = ["carl", "carl", "dora"]
	await Promise.all(users.map((user, i) => sessions.set(`device ${i}`, { user })))
	await logOutEverywhere("carl")

	assert.deepEqual(await Promise.all(users.map((_, i) => sessions.get(`device ${i}`))), [null, null, { user: "dora" }])
})

test("a cookie may outlast the longest TTL", async () => {
	await call(sessions, "set", { cookie: { originalMaxAge: 1e13 } })
	assert.equal(await hoursLeft(), 100 * 365 * 24)
})

test("an expired cookie ends its session", async () => {
	for (const method of ["set", "touch"]) {
		await table.put(key, value)
		await call(sessions, method, { cookie: { originalMaxAge: -1 } })
		assert.equal(await table.get(key), null)
	}
})

test("no session that was once stored comes back", async () => {
	const created = JSON.parse(value)
	await call(sessions, "set", created)
	const copies = [created, await call(sessions, "get"), await call(sessions, "load")]
	await call(sessions, "destroy")

	for (const session of copies) {
		await call(sessions, "set", session)
		await call(sessions, "touch", session)
		assert.equal(await call(sessions, "get"), null)
	}
})

test("no call overtakes an earlier save of its session", async () => {
	class SlowTable extends Table {
		async put(key, value, options) {
			await setTimeout(JSON.parse(value).delay)
			return super.put(key, value, options)
		}
	}
	const store = new SessionStore(new SlowTable())

	const first = call(store, "set", { delay: 200 })
	store.set(id, { delay: 100 })
	await first
	await setTimeout()
	assert.deepEqual(await call(store, "get"), { delay: 100 })

	await Promise.all([call(store, "set", { delay: 100 }), call(store, "destroy")])
	assert.equal(await table.get(key), null)
})

test("a failed save fails no later call", async t => {
	await table.put(key, value)
	t.mock.method(table, "put", () => Promise.reject(new Error("no space")))

	const refused = assert.rejects(call(sessions, "set", {}), /no space/)
	assert.equal((await call(sessions, "get")).user, "anna")
	await refused
})

test("a wrong token is not the visitor's fault", async () => {
	const store = new SessionStore(new Table([], { token: "wrong" }))
	await assert.rejects(call(store, "get"), { status: 503, message: /token/ })
})

test("the error for a wrong address names the setting", async () => {
	const store = new SessionStore(new Table(process.argv[2]))
	await assert.rejects(call(store, "get"), /DHT_ADDR/)
})

test("hits are counted, refunded and reset, and a late refund leaves no key", async () => {
	const limits = new LimitStore(table, { prefix: "limits/" })
	limits.init({ windowMs: 3_600_000 })
	await limits.increment(id)
	await limits.increment(id)
	await limits.decrement(id)
	assert.equal((await limits.get(id)).totalHits, 1)
	assert.equal(await hoursLeft(`limits/3600000ms/${hash}`), 1)
	assert.equal((await table.get(`limits/3600000ms/${hash}`)).text, "1")

	await limits.resetKey(id)
	await limits.decrement(id)
	assert.equal(await limits.get(id), undefined)
})

test("a later hit reports what is left of its window", async () => {
	const limits = new LimitStore(table, { prefix: "limits/daily/" })
	limits.init({ windowMs: 24 * 3_600_000 })
	await table.put(`limits/daily/86400000ms/${hash}`, "1", { ttl: 3600 })

	const { resetTime } = await limits.increment(id)
	assert.equal(Math.round((resetTime - Date.now()) / 3_600_000), 1)
})

test("limiters with different windows count apart", async () => {
	const [search, login] = [1000, 900_000].map(windowMs => {
		const store = new LimitStore(table, { prefix: "limits/both/" })
		store.init({ windowMs })
		return store
	})

	await search.increment(id)
	const { totalHits, resetTime } = await login.increment(id)

	assert.deepEqual([totalHits, Math.round((resetTime - Date.now()) / 60_000)], [1, 15])
	assert.notEqual(search.prefix, login.prefix)
	assert.throws(() => search.init({ windowMs: 900_000 }), /a LimitStore each/)
})

test("options take a Temporal.Duration", async () => {
	const store = new SessionStore(table, { prefix: "sessions/temporal/", ttl: Temporal.Duration.from({ hours: 2 }) })
	await store.set("id", {})

	const [{ key, ttl }] = await Array.fromAsync(table.records("sessions/temporal/"))
	assert.equal(Math.round(ttl / 3600), 2)
	await table.delete(key)
})

test("wrong arguments are refused at once", () => {
	assert.throws(() => new SessionStore({ client: table }), /must be a Table/)
	assert.throws(() => new SessionStore(table, { ttl: 0 }), /ttl must be a number of seconds/)
	assert.throws(() => new SessionStore(table, { touchAfter: -1 }), /touchAfter must be a number of seconds/)
	for (const options of [undefined, {}, { prefix: undefined, timeout: 5 }]) {
		assert.throws(() => new LimitStore(table, options), /needs a prefix that no other limiter has/)
	}
	assert.throws(() => new LimitStore(table, { prefix: 7 }), /prefix must be a string/)
	assert.throws(() => new LimitStore(table, { ttl: 60 }), /no option ttl, only prefix, timeout/)
})

test("require gives the same classes", { skip: !process.features.require_module }, () => {
	assert.equal(createRequire(import.meta.url)("pipelinedht/express").SessionStore, SessionStore)
})
