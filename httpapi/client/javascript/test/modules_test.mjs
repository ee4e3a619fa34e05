// Tests single modules of the JavaScript client, with fake clocks and no network. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { test } from "node:test"

import { Balancer } from "../balancer.js"
import { CheckFailed } from "../errors.js"
import { Queue } from "../queue.js"
import { RetryTurns, Update } from "../update.js"

test("stays spread over the near nodes through a rolling restart", async t => {
	const near = ["a", "b", "c", "d", "e", "f"]
	const balancers = Array.from({ length: 1000 }, () => new Balancer(["far", ...near]))
	for (const endpoint of balancers.flatMap(({ endpoints }) => Object.values(endpoints))) {
		endpoint.roundTrip = () => (endpoint.node === "far" ? 0.05 : 0.001)
	}
	t.after(() => delete performance.now)
	async function nodesAfterCalls(seconds) {
		Object.defineProperty(performance, "now", { value: () => seconds * 1000, configurable: true })
		for (const balancer of balancers) {
			for (let call = 0; call < 6; call++) if (balancer.isDueToSpread("c")) await balancer.spread("c", 0)
		}
		return balancers.map(({ current }) => current)
	}

	assert.deepEqual(new Set(await nodesAfterCalls(0)), new Set(["far"]))
	const before = await nodesAfterCalls(2)
	assert.deepEqual(new Set(before), new Set(near))

	for (const balancer of balancers) near.forEach(node => balancer.leave(node))

	const shares = ["far", ...near].map(node => balancers.filter(({ current }) => current === node).length)
	assert.ok(Math.max(...shares) < 400, String(shares))
	assert.deepEqual(await nodesAfterCalls(63), before)
})

test("fails over by distance, and spreads over the nodes that are equally far", async () => {
	const roundTrips = { beyond: Infinity, far: 0.08, b: 0.015, c: 0.016, home: 0.001, last: Infinity }
	const orders = new Set()

	for (let table = 0; table < 100; table++) {
		const balancer = new Balancer(Object.keys(roundTrips))
		for (const endpoint of Object.values(balancer.endpoints)) endpoint.roundTrip = () => roundTrips[endpoint.node]
		await balancer.spread("c", 0)

		const order = Object.keys(roundTrips).map(() => {
			const node = balancer.pick(true)
			balancer.leave(node)
			return node
		})
		orders.add(order.join(" "))
	}

	assert.deepEqual(orders, new Set(["home b c far beyond last", "home c b far beyond last"]))
})

/** Replaces the timers, and returns a function that fires those up to some seconds. */
function fakeTimers(t) {
	const timers = new Set()
	const real = { setTimeout, clearTimeout }
	t.after(() => Object.assign(globalThis, real))
	globalThis.clearTimeout = timer => timers.delete(timer)
	globalThis.setTimeout = (fire, ms) => {
		const timer = { fire, ms }
		timers.add(timer)
		return timer
	}

	return async seconds => {
		for (const timer of timers) if (timer.ms <= seconds * 1000 && timers.delete(timer)) timer.fire()
		await new Promise(setImmediate)
	}
}

test("lets calls pass stalled requests up to a limit, and ends the others on time", async t => {
	const fireUpTo = fakeTimers(t)
	const calls = { sent: 0, failed: 0 }
	const afterTimersUpTo = seconds => fireUpTo(seconds).then(() => calls)

	const queue = new Queue()
	const hang = () => new Promise(() => calls.sent++)
	for (let i = 0; i < 2100; i++) queue.run({ method: "POST", path: `/db/${i}` }, 4000, hang).catch(() => calls.failed++)

	assert.deepEqual(await afterTimersUpTo(0), { sent: 256, failed: 0 })
	assert.deepEqual(await afterTimersUpTo(1), { sent: 512, failed: 0 })
	assert.deepEqual(await afterTimersUpTo(1001), { sent: 2048, failed: 0 })
	assert.deepEqual(await afterTimersUpTo(4001), { sent: 2048, failed: 52 })
})

test("lets other calls pass the batches of a locked key, but not one import another", async t => {
	const fireUpTo = fakeTimers(t)
	const queue = new Queue()
	const sent = {}
	function start(name, count, requestOf) {
		function hang(request) {
			sent[name] = (sent[name] ?? 0) + 1
			return new Promise(() => setTimeout(() => queue.noteStall(request), 1000))
		}
		for (let i = 0; i < count; i++) {
			const request = { method: "POST", path: "/db", ...requestOf(i) }
			void queue.run(request, 4000, () => hang(request))
		}
	}

	start("locked", 3000, i => ({ keys: ["common", "locked", `own${i}`] }))
	await fireUpTo(0)
	start("other", 10, i => ({ keys: [`other${i}`] }))
	start("count", 10, () => ({ method: "GET", path: "/db?count=true" }))
	start("single", 10, () => ({ path: "/db/common" }))
	start("import", 500, i => ({ keys: Array.from({ length: 100 }, (_, line) => `${i}/${line}`) }))
	for (let second = 0; second < 5; second++) await fireUpTo(1)

	// 64 of the locked batches have released their slots to the other batches and the counts.
	assert.deepEqual(sent, { locked: 192, other: 10, count: 10, single: 10, import: 44 })
})

test("keeps at most 256 batches open when all of them stall", async t => {
	const fireUpTo = fakeTimers(t)
	const queue = new Queue()
	const open = new Map()
	for (let i = 0; i < 2000; i++) {
		const request = { method: "POST", path: "/db", keys: [`k${i}`] }
		void queue.run(request, 4000, () => new Promise(respond => open.set(request, respond)))
	}

	for (let wave = 0; wave < 3; wave++) {
		for (let second = 0; second < 10; second++) {
			for (const request of open.keys()) queue.noteStall(request)
			await fireUpTo(1)
		}
		assert.equal(open.size, 256)

		open.forEach(respond => respond())
		open.clear()
	}
})

test("queues transactions for their keys without deadlock", async () => {
	const queue = new Queue()
	const transact = keys => queue.run({ method: "POST", path: "/db?atomic", keys }, 30, async () => {})

	// The first two groups take all places of their keys, so the others get one key at a time.
	const groups = [["a"], ["b"], ["a", "b"], ["b", "a"]]
	await Promise.all(groups.flatMap(keys => Array.from({ length: 192 }, () => transact(keys))))
})

test("gives no place to a call that has left the queue", async () => {
	const queue = new Queue()
	const get = signal => queue.run({ method: "GET", path: "/db/hot", signal }, 30, async () => {})
	const impatient = new AbortController()
	const calls = Array.from({ length: 1000 }, () => get(impatient.signal).catch(() => {}))
	const last = get()

	impatient.abort()
	await Promise.all([...calls, last])
})

for (const [written, retries] of Object.entries({ hot: [1, 2, 2, 3], other: [10, 10, 10, 10] })) {
	test(`retries ${retries[0]} of 10 updates at a time if they conflict on "hot" and write "${written}"`, async t => {
		const fireUpTo = fakeTimers(t)
		const conflict = Object.assign(new CheckFailed(""), { key: "hot", version: 1 })
		const nodes = { timeout: 4000, send: async () => ({ lines: [{ found: false }] }) }
		const commits = []
		let attempts = 0
		const table = { atomic: () => new Promise((commit, fail) => (++attempts <= 10 ? fail(conflict) : commits.push(commit))) }
		const turns = new RetryTurns()
		for (let i = 0; i < 10; i++) void new Update(table, nodes, ["hot"]).run(() => ({ [written]: "v" }), turns)
		await fireUpTo(0)

		// The backoffs end, the first retry loses its turn, it commits late, and the second retry commits.
		const counts = []
		for (const step of [() => fireUpTo(0.1), () => fireUpTo(1), () => commits[0](), () => commits[1]()]) {
			await step()
			await fireUpTo(0)
			counts.push(commits.length)
		}

		assert.deepEqual(counts, retries)
	})
}

const getIn = (queue, path, signal, send) => queue.run({ method: "GET", path, signal }, 1, send)
const retryIn = (turns, signal, send) => turns.take("hot", 1, signal).then(endTurn => send().finally(endTurn))

for (const [calls, { Limiter, slots, run }] of Object.entries({
	"reads of one key": { Limiter: Queue, slots: 192, run: (queue, _, ...rest) => getIn(queue, "/db/hot", ...rest) },
	"reads of many keys": { Limiter: Queue, slots: 256, run: (queue, name, ...rest) => getIn(queue, `/db/${name}`, ...rest) },
	"updates": { Limiter: RetryTurns, slots: 1, run: (turns, _, ...rest) => retryIn(turns, ...rest) },
})) {
	for (const [ending, expected] of Object.entries({ "is aborted": "newest", "times out": "newest", "succeeds": "oldest" })) {
		test(`sends the ${expected} of the waiting ${calls} if a call ${ending} after it left the queue`, async t => {
			const fireUpTo = fakeTimers(t)
			let ms = 0
			Object.defineProperty(performance, "now", { value: () => ms, configurable: true })
			t.after(() => delete performance.now)

			const limiter = new Limiter()
			const controller = new AbortController()
			const sent = []
			const start = (name, signal) => void run(limiter, name, signal, () => new Promise(end => sent.push({ name, end })))
			for (let i = 0; i < slots; i++) start(i)
			start("late", controller.signal)
			await fireUpTo(0)

			ms = 900
			start("oldest")
			start("newest")
			sent[0].end()
			await fireUpTo(0)

			if (ending === "is aborted") controller.abort()
			if (ending === "times out") ms = 1000
			sent[slots].end()
			await fireUpTo(0)

			assert.deepEqual(sent.slice(slots).map(({ name }) => name), ["late", expected])
		})
	}
}
