// Tests slow links and the files for TLS, with fake clocks. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { createPrivateKey } from "node:crypto"
import { once } from "node:events"
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"
import http2 from "node:http2"
import net from "node:net"
import { test } from "node:test"
import tls from "node:tls"

import { Balancer } from "../balancer.js"
import { sendByFetch } from "../network.js"
import { Nodes } from "../nodes.js"
import { Token } from "../token.js"
import { connectTLS, optionsForTLS } from "../tlsfiles.js"
import { now, sleep } from "../waiting.js"

let ms = 0
Object.defineProperty(performance, "now", { value: () => ms })

/**
 * Runs a call in simulated time, and returns its result or its error.
 * @param {import("node:test").TestContext} t
 * @param {() => Promise<unknown>} call
 */
async function simulate(t, call) {
	t.mock.timers.enable({ apis: ["setTimeout", "setInterval"] })
	let outcome
	call().catch(error => error).then(result => (outcome = { result }))
	while (!outcome) {
		await new Promise(setImmediate)
		ms += 100
		t.mock.timers.tick(100)
	}
	t.mock.timers.reset()
	return outcome.result
}

/**
 * Returns nodes with one address, whose attempts for keys go to respond.
 * @param {{timeout?: number, token?: string}} options
 * @param {(attempt: number) => Promise<{read?: () => Promise<Uint8Array | undefined>} | void>} respond counts from 1
 */
function nodesWith({ timeout = 60, token = "" }, respond) {
	let attempts = 0
	const headers = new Map([["DHT-Cluster", "c"], ["DHT-Served-By", "a"]])
	const transport = async (_, { path }, control) => {
		const aborted = new Promise((_, fail) => control.onAbort(() => fail(control.reason)))
		const reply = await Promise.race([aborted, path.startsWith("/db") ? respond(++attempts) : undefined])
		return { status: 200, headers, read: () => Promise.race([aborted, reply?.read?.()]) }
	}
	return new Nodes(Object.assign(new Balancer(["a"], transport), { hasConnected: true }), new Token(token), timeout)
}

test("delays a second attempt by the time of the upload, from a quarter to half of the timeout", async t => {
	for (const [kibibytes, timeout, want] of [[100, 80, 20], [704, 80, 25], [1000, 80, 36.6], [1000, 10, 5]]) {
		const sentAt = []
		const nodes = nodesWith({ timeout }, async attempt => {
			sentAt.push(now())
			if (attempt === 1) await new Promise(() => {})
		})

		await simulate(t, () => nodes.send({ method: "POST", path: "/db/k", body: new Uint8Array(kibibytes << 10), idempotencyKey: "i" }))

		const delay = sentAt[1] - sentAt[0]
		assert.ok(delay >= want && delay < want + 2, `${kibibytes} KiB were sent again after ${delay} s, want ${want} s`)
	}
})

test("waits for the result of a batch's large value within the timeout", async t => {
	for (const [timeout, want] of [[300, [{}]], [60, undefined]]) {
		const nodes = nodesWith({ timeout }, async () => ({ read: () => sleep(100).then(() => Buffer.from("{}\n")) }))
		const batch = { method: "POST", path: "/db", body: new Uint8Array(3e6), stream: true }

		assert.deepEqual(await simulate(t, () => nodes.send(batch).then(({ stream }) => stream.next())), want)
	}
})

test("retries a handshake with an expired certificate only if it has a token", async t => {
	for (const token of ["", "token"]) {
		const nodes = nodesWith({ token }, async attempt => {
			if (attempt === 1) throw Object.assign(new Error("expired"), { isExpired: true })
		})

		const outcome = await simulate(t, () => nodes.send({ method: "GET", path: "/db/k" }))

		assert.equal(outcome.status, token ? 200 : 0)
	}
})

/** @param {string} name */
const file = name => `${process.env.CERTIFICATES}/${name}`

test("believes a node that a certificate has expired only if its own clock agrees", async t => {
	t.mock.method(tls, "connect", () => new net.Socket())
	for (const name of ["expired", "client", "early"]) {
		const socket = connectTLS({ cert: readFileSync(file(`${name}.crt`)) })

		socket.destroy(Object.assign(new Error(), { code: "ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED" }))

		assert.equal((await once(socket, "error"))[0].isExpired, name === "expired", name)
	}
})

test("reads the files every five seconds, however often it dials", () => {
	const install = name => ["crt", "key"].forEach(kind => copyFileSync(file(`${name}.${kind}`), file(`used.${kind}`)))
	Object.assign(process.env, { DHT_CERT: file("used.crt"), DHT_KEY: file("used.key") })
	install("client")
	optionsForTLS()

	for (const [old, renewed] of [["client", "renewed"], ["renewed", "client"]]) {
		install(renewed)
		for (const [step, name] of [[4999, old], [1, renewed]]) {
			ms += step
			assert.equal(String(optionsForTLS().cert), readFileSync(file(`${name}.crt`), "utf8"))
		}
	}
})

test("says that a private key is encrypted", () => {
	const key = createPrivateKey(readFileSync(file("client.key")))
	Object.assign(process.env, { DHT_CERT: file("client.crt"), DHT_KEY: file("encrypted.key") })
	for (const type of ["pkcs8", "sec1"]) {
		writeFileSync(file("encrypted.key"), key.export({ type, format: "pem", cipher: "aes-256-cbc", passphrase: "secret" }))

		assert.throws(optionsForTLS, /encrypted\.key: the private key is encrypted/)
	}
})

test("accepts a plain private key whose comment mentions encryption", () => {
	const text = `# UNENCRYPTED\n${readFileSync(file("client.key"))}`
	writeFileSync(file("commented.key"), text)
	Object.assign(process.env, { DHT_CERT: file("client.crt"), DHT_KEY: file("commented.key") })

	assert.equal(String(optionsForTLS().key), text)
})

test("fetch uses HTTP/1.1 and the program's dispatcher when a proxy offers HTTP/2", async t => {
	const trusted = tls.getCACertificates()
	tls.setDefaultCACertificates([readFileSync(file("ca.crt"), "utf8")])
	t.after(() => tls.setDefaultCACertificates(trusted))
	const options = { cert: readFileSync(file("client.crt")), key: readFileSync(file("client.key")), allowHTTP1: true }
	const proxy = http2.createSecureServer(options, (request, response) => response.end(request.httpVersion))
	proxy.on("secureConnection", socket => t.after(() => socket.destroy()))
	t.after(() => proxy.close())
	await once(proxy.listen(0, "127.0.0.1"), "listening")
	const get = async () => {
		const reply = await sendByFetch(`https://localhost:${proxy.address().port}`, { method: "GET", path: "/", headers: {} }, {})
		return Buffer.from(await reply.read()).toString()
	}

	assert.equal(await get(), "1.1")

	const dispatch = t.mock.method(globalThis[Symbol.for("undici.globalDispatcher.2")], "dispatch")
	assert.equal(await get(), "1.1")
	assert.equal(dispatch.mock.callCount(), 1)
})

test("fetch leaves a dead HTTP/2 connection, but not a slow request, if a wrapper copies its options", { timeout: 120_000 }, async t => {
	const trusted = tls.getCACertificates()
	tls.setDefaultCACertificates([readFileSync(file("ca.crt"), "utf8")])
	t.after(() => tls.setDefaultCACertificates(trusted))
	const options = { cert: readFileSync(file("client.crt")), key: readFileSync(file("client.key")) }
	const slowResponses = []
	const proxy = http2.createSecureServer(options, (request, response) => {
		if (request.url === "/slow/last") request.stream.session.goaway() // as nginx does after 1,000 requests
		if (request.url.startsWith("/slow")) slowResponses.push(response)
		else response.end(request.httpVersion)
	})
	t.after(() => proxy.close())
	await once(proxy.listen(0, "127.0.0.1"), "listening")

	/** Returns an address of the proxy, and a function after which the open connections to that address drop all bytes. */
	async function openRoute() {
		const sockets = []
		const relay = net.createServer(inner => {
			const outer = net.connect(proxy.address().port, "127.0.0.1")
			sockets.push(inner.on("error", () => {}), outer.on("error", () => {}))
			inner.pipe(outer).pipe(inner)
		})
		t.after(() => [relay.close(), sockets.forEach(socket => socket.destroy())])
		await once(relay.listen(0, "127.0.0.1"), "listening")
		return [`https://localhost:${relay.address().port}`, () => sockets.forEach(socket => socket.unpipe())]
	}
	const get = async (node, path) => {
		const reply = await sendByFetch(node, { method: "GET", path, headers: { Prefer: "handling=lenient" }, mayResend: true }, {})
		return Buffer.from(await reply.read()).toString()
	}
	const { fetch } = globalThis
	t.mock.method(globalThis, "fetch", (url, init) => fetch(url, { ...init }))
	const [[healthy], [closing], [dying, cut]] = [await openRoute(), await openRoute(), await openRoute()]
	assert.deepEqual([await get(healthy, "/"), await get(closing, "/"), await get(dying, "/")], ["2.0", "2.0", "2.0"])

	const slow = Promise.all([get(healthy, "/slow"), get(closing, "/slow/last")])
	await sleep(0.5) // so that their connections are judged first
	cut()
	await assert.rejects(get(dying, "/"), error => error.cause.message === "the HTTP/2 connection is silent")

	assert.equal(await get(dying, "/"), "2.0")
	for (const response of slowResponses) response.end("slow")
	assert.deepEqual(await slow, ["slow", "slow"])
})

test("fetch keeps an HTTP/2 connection whose ping waits behind a slow upload", { timeout: 120_000 }, async t => {
	const trusted = tls.getCACertificates()
	tls.setDefaultCACertificates([readFileSync(file("ca.crt"), "utf8")])
	t.after(() => tls.setDefaultCACertificates(trusted))
	const options = { cert: readFileSync(file("client.crt")), key: readFileSync(file("client.key")) }
	const proxy = http2.createSecureServer(options, (request, response) => request.resume().on("end", () => response.end()))
	const links = []
	const relay = net.createServer(inner => {
		const outer = net.connect(proxy.address().port, "127.0.0.1")
		links.push([inner.on("error", () => {}), outer.on("error", () => {})])
		inner.pipe(outer).pipe(inner)
	})
	t.after(() => [proxy.close(), relay.close(), links.flat().forEach(socket => socket.destroy())])
	await Promise.all([proxy, relay].map(server => once(server.listen(0, "127.0.0.1"), "listening")))
	const node = `https://localhost:${relay.address().port}`
	const { fetch } = globalThis
	t.mock.method(globalThis, "fetch", (url, init) => fetch(url, { ...init }))
	const send = (method, body) => sendByFetch(node, { method, path: "/", headers: { Prefer: "handling=lenient" }, body, mayResend: true }, {})
	await (await send("GET")).read()

	const [[inner, outer]] = links
	inner.unpipe()
	const body = new Uint8Array(2 << 20)
	const replies = Promise.all([fetch(node, { method: "POST", body }), send("GET"), send("POST", body), sleep(8).then(() => void inner.pipe(outer))])

	assert.deepEqual((await replies).map(reply => reply?.status), [200, 200, 200, undefined])
	assert.equal(links.length, 1)
})

test("fetch keeps a wrapper's own dispatcher", async t => {
	const own = { dispatch: t.mock.fn(() => assert.fail("own")) }
	const { fetch } = globalThis
	t.mock.method(globalThis, "fetch", (url, init) => fetch(url, { dispatcher: own, ...init }))
	const closed = net.createServer(socket => socket.destroy())
	t.after(() => closed.close())
	await once(closed.listen(0, "127.0.0.1"), "listening")

	await assert.rejects(sendByFetch(`https://localhost:${closed.address().port}`, { method: "GET", path: "/", headers: {} }, {}))

	assert.equal(own.dispatch.mock.callCount(), 1)
})

test("says what to do if the runtime cannot read DHT_TOKEN_FILE", t => {
	const { getBuiltinModule } = process
	Object.assign(process, { getBuiltinModule: undefined }).env.DHT_TOKEN_FILE = "token"
	t.after(() => delete Object.assign(process, { getBuiltinModule }).env.DHT_TOKEN_FILE)

	assert.throws(() => new Token(undefined), /cannot read files: unset it and set DHT_TOKEN/)
})
