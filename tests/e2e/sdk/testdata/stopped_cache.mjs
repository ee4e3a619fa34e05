// Stops a process that has a cache, while this one reads an idle cache. See javascript_test.go.

import assert from "node:assert/strict"
import { fork } from "node:child_process"
import { once } from "node:events"
import { setTimeout } from "node:timers/promises"

const { Table } = await import(process.argv[2])
const table = new Table()
const stopSeconds = 47 // more than maxStale and the 45 s that a report can take

if (process.send) {
	using cache = await table.cache("stopped/", { maxStale: 1 })
	await new Promise(sent => process.send("loaded", sent))
	process.kill(process.pid, "SIGSTOP")

	assert.throws(() => cache.get("stopped/k"), { name: "Stale" })
	await cache.waitCurrent()
	assert.equal(cache.get("stopped/k").text, "new")
} else {
	using idle = await table.cache("idle/", { maxStale: 0 })
	const child = fork(import.meta.filename, process.argv.slice(2))
	process.on("exit", () => child.kill("SIGKILL"))
	await once(child, "message")

	for (let second = 0; second < stopSeconds; second++) {
		await setTimeout(1000)
		assert.equal(idle.get("idle/k"), null)
	}
	await table.put("stopped/k", "new")
	child.kill("SIGCONT")
	assert.deepEqual(await once(child, "exit"), [0, null])
}
