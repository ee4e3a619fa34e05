// Tests what pipelinedht/node must do itself because it has no fetch. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { execFile } from "node:child_process"
import { X509Certificate } from "node:crypto"
import { channel } from "node:diagnostics_channel"
import { getEventListeners, once } from "node:events"
import { readFileSync, writeFileSync } from "node:fs"
import http, { createServer } from "node:http"
import { createServer as createSecureServer } from "node:https"
import net from "node:net"
import { test } from "node:test"
import { setImmediate as nextTurn } from "node:timers/promises"
import tls from "node:tls"
import { promisify } from "node:util"
import { gzipSync } from "node:zlib"

const { Table } = await import(process.argv[2])
const patience = { timeout: 60_000 }
globalThis.fetch = () => assert.fail("it has used fetch")

async function startNode(t, serve = (_, response) => response.end("v"), server = createServer({ keepAliveTimeout: 0 })) {
	const sockets = []
	server.on("request", (request, response) => serve(request, response.setHeader("DHT-Served-By", "a")))
	server.on("connection", socket => sockets.push(socket))
	t.after(() => {
		server.close()
		server.closeAllConnections()
	})

	await once(server.listen(0, "127.0.0.1"), "listening")
	return { server, sockets, address: `127.0.0.1:${server.address().port}` }
}

// Returns a list that gains the client's socket of each response.
function recordSockets(t) {
	const sockets = []
	const responses = channel("http.client.response.finish")
	const record = ({ request }) => sockets.push(request.socket)
	responses.subscribe(record)
	t.after(() => responses.unsubscribe(record))
	return sockets
}

test("shares one connection between calls and tables, and leaves no listener", patience, async t => {
	const node = await startNode(t)
	const { signal } = new AbortController()

	for (let i = 0; i < 20; i++) await new Table(node.address).put("k", "v", { signal })

	assert.equal(node.sockets.length, 1)
	assert.deepEqual(getEventListeners(signal, "abort"), [])
})

// nock 15 and msw 3 replace addRequest, and intercept only the sockets that are opened afterwards.
for (const state of ["idle", "in use"]) {
	test(`sends no mocked write on a connection that was ${state} when the mock started`, patience, async t => {
		const node = await startNode(t)
		const mock = await startNode(t)
		const table = new Table(node.address)
		await table.get("k")
		const earlier = state === "in use" && table.get("k")
		await nextTurn()

		const { connect } = net
		let finishDial
		t.mock.method(http.Agent.prototype, "addRequest")
		t.mock.method(net, "connect", () => {
			const socket = new net.Socket()
			finishDial = () => socket.connect(mock.server.address())
			return earlier ? socket : connect(mock.server.address())
		})
		const paths = []
		node.server.on("request", ({ url }) => paths.push(url))
		const write = table.put("mocked", "v")
		await earlier
		if (earlier) finishDial()
		await write

		assert.deepEqual([paths.includes("/db/mocked"), mock.sockets.length], [false, 1])
	})
}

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

test("writes on no connection whose announced time has passed while it was frozen", patience, async t => {
	const node = await startNode(t, (_, response) => response.setHeader("Keep-Alive", "timeout=2").end())
	const table = new Table(node.address)
	await table.put("k", "v")

	const later = Date.now() + 2000
	t.mock.method(Date, "now", () => later)
	await table.put("k", "v")

	assert.equal(node.sockets.length, 2)
})

test("writes on no connection that the node has dismissed", patience, async t => {
	const node = await startNode(t)
	const used = recordSockets(t)
	const table = new Table(node.address)
	await table.put("k", "v")

	const [socket] = used
	const { bytesRead } = socket
	node.sockets[0].write("HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
	while (socket.bytesRead === bytesRead && !socket.destroyed) await nextTurn()
	await table.put("k", "v")

	assert.equal(node.sockets.length, 2)
})

test("writes on no connection just after its end, while an older one is idle", patience, async t => {
	const node = await startNode(t)
	const used = recordSockets(t)
	const table = new Table(node.address)
	await Promise.all([table.get("a"), table.get("b")])

	const newest = used.at(-1)
	node.sockets.find(({ remotePort }) => remotePort === newest.localPort).end()
	await once(newest, "end")

	await assert.doesNotReject(table.put("k", "v"))
})

test("survives an abort between the last chunk and the end of a response", patience, async t => {
	const node = await startNode(t, (_, response) => response.end('{"event":"synced","id":"1"}\n'))
	const controller = new AbortController()
	const events = new Table(node.address).watch("", { signal: controller.signal })

	await events.next()
	controller.abort()
	await nextTurn() // An error event without a listener would be thrown by now.

	await assert.rejects(events.next(), { name: "AbortError" })
})

test("sends a write again that had not left when its connection closed", patience, async t => {
	const node = await startNode(t)
	const table = new Table(node.address)
	await table.put("k", "v")
	await new Promise(setImmediate) // From here, the event loop polls once more before a request leaves.

	node.sockets[0].destroy()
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

// With DHT_CA, Node ignores NODE_EXTRA_CA_CERTS.
test("names DHT_CA if it does not trust a node", patience, async t => {
	const [cert, key] = ["node.crt", "node.key"].map(name => readFileSync(`${process.env.CERTIFICATES}/${name}`))
	const { server } = await startNode(t, undefined, createSecureServer({ cert, key }))

	await assert.rejects(new Table(`https://localhost:${server.address().port}`).get("k"), /DHT_CA/)
})

test("says that a file for TLS is UTF-16", patience, async t => {
	const { server } = await startNode(t)
	process.env.DHT_CA = `${process.env.CERTIFICATES}/wide.crt`
	t.after(() => (process.env.DHT_CA = ""))
	writeFileSync(process.env.DHT_CA, "\uFEFF-----BEGIN", "utf16le")

	await assert.rejects(new Table(`https://localhost:${server.address().port}`).get("k"), /DHT_CA .* is UTF-16/)
})

test("shows a renewed certificate on its next connection", patience, async t => {
	const file = name => `${process.env.CERTIFICATES}/${name}`
	const show = name => Object.assign(process.env, { DHT_CA: file("ca.crt"), DHT_CERT: file(`${name}.crt`), DHT_KEY: file(`${name}.key`) })
	t.after(() => Object.assign(process.env, { DHT_CA: "", DHT_CERT: "", DHT_KEY: "" }))

	const [ca, cert, key] = ["ca.crt", "node.crt", "node.key"].map(name => readFileSync(file(name)))
	const serve = (request, response) => {
		if (request.url === "/db/last") response.setHeader("Connection", "close")
		response.end(request.socket.getPeerCertificate().subject.CN)
	}
	const { server, sockets } = await startNode(t, serve, createSecureServer({ ca, cert, key, requestCert: true }))
	const table = new Table(`https://localhost:${server.address().port}`)

	show("client")
	await table.get("k")
	await table.get("last")
	show("renewed")

	assert.equal((await table.get("k")).text, "renewed")
	assert.equal(sockets.length, 2)
})

// The socket is destroyed with the abort reason, whose code is a number.
test("survives a call that is aborted during a TLS handshake", patience, async t => {
	const silent = net.createServer()
	t.after(() => silent.close())
	await once(silent.listen(0, "127.0.0.1"), "listening")
	const { connectTLS } = await import("../tlsfiles.js")
	const socket = connectTLS({ host: "127.0.0.1", port: silent.address().port })
	const [accepted] = await once(silent, "connection")
	t.after(() => accepted.destroy())

	socket.destroy(AbortSignal.abort().reason)

	assert.equal((await once(socket, "error"))[0].name, "AbortError")
})

test("parses DHT_CA only once for many connections", patience, async t => {
	const file = name => `${process.env.CERTIFICATES}/${name}`
	process.env.DHT_CA = file("ca.crt")
	t.after(() => (process.env.DHT_CA = ""))

	const [cert, key] = ["node.crt", "node.key"].map(name => readFileSync(file(name)))
	const serve = (_, response) => response.setHeader("Connection", "close").end("v")
	const { server, sockets } = await startNode(t, serve, createSecureServer({ cert, key }))
	const table = new Table(`https://localhost:${server.address().port}`)
	const parse = t.mock.method(tls, "createSecureContext")

	for (let i = 0; i < 3; i++) await table.get("k")

	assert.deepEqual([sockets.length, parse.mock.callCount()], [3, 1])
})

// OpenTelemetry adds its header in this way.
test("keeps a condition and a token if a tracer copies the headers", patience, async t => {
	const { request } = http
	t.mock.method(http, "request", options => request({ ...options, headers: { ...options.headers, traceparent: "1" } }))
	let seen
	const node = await startNode(t, ({ url, headers }, response) => {
		if (url === "/db/k") seen = headers
		response.end()
	})

	await new Table(node.address, { token: "secret" }).put("k", "v", { absent: true })

	assert.deepEqual([seen["if-none-match"], seen.authorization, seen["content-length"]], ["*", "Bearer secret", "1"])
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

test("takes no part of a value for the whole", patience, async t => {
	const node = await startNode(t, ({ socket }) => socket.end("HTTP/1.1 200 OK\r\nDHT-Served-By: a\r\nContent-Length: 8\r\n\r\nhalf"))

	await assert.rejects(new Table(node.address, { timeout: 0.1 }).get("k"), { name: "TableError" })
})

test("fails if a proxy switches protocols", patience, async t => {
	const node = await startNode(t, (_, response) => response.writeHead(101, { Connection: "upgrade", Upgrade: "websocket" }).end())

	await assert.rejects(new Table(node.address).put("k", "v"), { name: "Unknown" })
})

test("keeps the path of an address", patience, async t => {
	const node = await startNode(t, (request, response) => response.end(request.url))

	const { text } = await new Table(`http://${node.address}/behind/proxy/`).get("k")

	assert.equal(text, "/behind/proxy/db/k")
})

test("limits the time of a dial, but not of its connection", patience, async t => {
	const timers = new Map()
	t.mock.method(globalThis, "setTimeout", (callBack, delay) => timers.set(callBack, delay) && callBack)
	t.mock.method(globalThis, "clearTimeout", callBack => timers.delete(callBack))
	const expireDials = () => timers.forEach((delay, callBack) => delay === 10_000 && callBack())
	const node = await startNode(t, (_, response) => {
		expireDials()
		response.end()
	})
	node.server.on("clientError", expireDials) // It leaves a TLS handshake unanswered.

	await assert.doesNotReject(new Table(node.address).put("k", "v"))
	await assert.rejects(new Table(`https://${node.address}`).put("k", "v"), { name: "TableError", message: /while connecting/ })
})

test("resumes a TLS session only while the CA is unchanged and the node's certificate is valid", patience, async t => {
	const file = name => `${process.env.CERTIFICATES}/${name}`
	process.env.DHT_CA = file("ca.crt")
	t.after(() => (process.env.DHT_CA = ""))

	const [cert, key] = ["node.crt", "node.key"].map(name => readFileSync(file(name)))
	const serve = ({ socket }, response) => response.setHeader("Connection", "close").end(socket.isSessionReused() ? "resumed" : "full")
	const { server } = await startNode(t, serve, createSecureServer({ cert, key }))
	const handshake = async () => (await new Table(`https://localhost:${server.address().port}`).get("k")).text
	const expiry = Date.parse(new X509Certificate(cert).validTo)
	let time = expiry - 1000
	t.mock.method(Date, "now", () => time)

	assert.deepEqual([await handshake(), await handshake(), await handshake()], ["full", "resumed", "resumed"])

	time = expiry
	assert.equal(await handshake(), "full")

	time = expiry - 1000
	process.env.DHT_CA = file("client.crt")
	await assert.rejects(handshake(), /DHT_CA/)
})
