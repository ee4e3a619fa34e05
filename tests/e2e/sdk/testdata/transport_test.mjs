// Tests what pipelinedht/node must do itself because it has no fetch. See runtimes_test.go.

import assert from "node:assert/strict"
import { execFile } from "node:child_process"
import { getEventListeners, once } from "node:events"
import { createServer } from "node:http"
import { test } from "node:test"
import { promisify } from "node:util"
import { gzipSync } from "node:zlib"

const { Table } = await import(process.argv[2])
const patience = { timeout: 60_000 }
globalThis.fetch = () => assert.fail("it has used fetch")

async function startNode(t, serve = (_, response) => response.end("v")) {
	const sockets = []
	const server = createServer({ keepAliveTimeout: 0 }, (request, response) => serve(request, response.setHeader("DHT-Served-By", "a")))
	server.on("connection", socket => sockets.push(socket))
	t.after(() => server.close().closeAllConnections())

	await once(server.listen(0, "127.0.0.1"), "listening")
	return { sockets, address: `127.0.0.1:${server.address().port}` }
}

test("shares one connection between calls and tables, and leaves no listener", patience, async t => {
	const node = await startNode(t)
	const { signal } = new AbortController()

	for (let i = 0; i < 20; i++) await new Table(node.address).put("k", "v", { signal })

	assert.equal(node.sockets.length, 1)
	assert.deepEqual(getEventListeners(signal, "abort"), [])
})

test("holds up no exit", patience, async t => {
	const node = await startNode(t)
	const program = `
		const { Table } = await import(process.argv[1])
		await new Table(process.argv[2]).get("k")
		console.log(process.getActiveResourcesInfo().filter(name => /TCP|Timeout/.test(name)))`

	const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program, process.argv[2], node.address])

	assert.equal(stdout, "[]\n")
})

test("writes on no connection that was closed while it was frozen", patience, async t => {
	const node = await startNode(t)
	const table = new Table(node.address)
	await table.put("k", "v")

	node.sockets[0].destroy()
	const later = Date.now() + 5000
	t.mock.method(Date, "now", () => later)
	await table.put("k", "v")

	assert.equal(node.sockets.length, 2)
})

test("does not resend a write when a used connection breaks", patience, async t => {
	let requests = 0
	const node = await startNode(t, (request, response) => (++requests === 2 ? request.socket.destroy() : response.end()))
	const table = new Table(node.address)
	await table.put("k", "v")

	await assert.rejects(table.put("k", "v"), { name: "Unknown" })

	assert.equal(requests, 2)
})

test("knows that a failed handshake has sent nothing", patience, async t => {
	const node = await startNode(t)

	await assert.rejects(new Table(`https://${node.address}`).put("k", "v"), { name: "TableError" })
})

test("returns bytes that have their buffer to themselves", patience, async t => {
	const node = await startNode(t)

	const { bytes } = await new Table(node.address).get("k")

	assert.deepEqual(bytes, Uint8Array.of(118))
	assert.equal(bytes.buffer.byteLength, 1)
})

test("takes no compressed bytes for the value", patience, async t => {
	const node = await startNode(t, (_, response) => response.setHeader("Content-Encoding", "gzip").end(gzipSync("v")))

	await assert.rejects(new Table(node.address).get("k"), /encoded it with gzip/)
})

test("takes no timeout for the end of a response without a length", patience, async t => {
	const node = await startNode(t, ({ socket }) => socket.write("HTTP/1.0 200 OK\r\nDHT-Served-By: a\r\n\r\nhalf"))

	await assert.rejects(new Table(node.address, { timeout: 0.5 }).get("k"), /timed out/)
})
