/**
 * The JavaScript client of PipelineDHT for Node. It is dht.js with node:http and node:https in place of fetch, which takes
 * several times the CPU.
 *
 *     import { Table } from "pipelinedht/node"
 *
 * It connects directly, whatever has been done to fetch and its dispatcher. DHT_CA is a file with the CA that signs the nodes'
 * certificates. For mutual TLS, DHT_CERT and DHT_KEY are the client's files.
 *
 * @module
 */

import { readFileSync } from "node:fs"
import http from "node:http"
import https from "node:https"
import net from "node:net"
import process from "node:process"
import { setImmediate } from "node:timers"
import tls from "node:tls"
import { urlToHttpOptions } from "node:url"

import { Table as FetchTable } from "./dht.js"
import { SharedConnection } from "./sharedconn.js"
import { failureOf } from "./transport.js"
import { now } from "./waiting.js"

export * from "./dht.js"

/** @import { Socket } from "node:net" */
/** @import { Reply, Transport } from "./transport.js" */

// The other modules rely on these two being those of fetch.
const dialTimeout = 10_000 // ms
const idleTimeout = 4_000 // ms; proxies close idle connections from 5 s on

const socketsName = "node" // under which an agent keeps its connections

const offersToMerge = 16 // So many calls go alone before a shared connection is opened, since a short program needs none.
const pauseAfterFailure = 5 // seconds without another try, if a shared connection has not opened
const pauseAfterRefusal = 600 // the same if a proxy has passed on the offer, but refuses the connection; it logs each

/** The table of a cluster. */
export class Table extends FetchTable {}

// Bun and Deno build node:http on their fetch, which resends writes unless network.js prevents it.
if (!("Bun" in globalThis || "Deno" in globalThis)) {
	Reflect.set(Table, Symbol.for("pipelinedht.transport"), sendAlone)
	Reflect.set(Table, Symbol.for("pipelinedht.mergingTransport"), sendMerged)
}

/** @type {Transport} */
async function sendMerged(node, message, control) {
	const pool = poolOf(node)
	const shared = message.mayMerge ? pool.sharedConnection() : undefined
	const merged = shared && (await shared.send(message, control))
	if (merged) return merged

	// A node answers this header with an offer. HTTP proxies do not pass it on, and older nodes ignore it.
	const reply = await sendAlone(node, { ...message, headers: { ...message.headers, Connection: "dht-merge" } }, control)
	if (reply.headers.get("DHT-Merge")) {
		reply.isLeaving = reply.headers.get("Connection") === "close"
		if (reply.isLeaving) pool.offers = 0
		else if (message.mayMerge && !shared) pool.offers++
	}
	return reply
}

/** @type {Transport} */
function sendAlone(node, { method, path, headers, body }, control) {
	return new Promise((resolve, reject) => {
		let hasConnected = false
		let isWritten = false
		let hasEnded = false // by an error, or by a response such as a dismissal
		/** @param {unknown} cause */
		const fail = cause => {
			hasEnded = true
			reject(failureOf(cause, !hasConnected || !isWritten))
		}

		/** @type {http.ClientRequest} */
		let request
		try {
			request = poolOf(node).request(method, path, headers)
		} catch (error) {
			return fail(error)
		}

		if (request.reusedSocket) hasConnected = true
		else request.on("socket", socket => superviseDial(socket, () => (hasConnected = true)))

		request.on("error", fail)
		request.on("upgrade", (_, socket) => {
			// Without this listener, the request would end with neither a response nor an error.
			socket.destroy()
			fail(new Error("a proxy has switched protocols"))
		})
		request.on("response", response => {
			hasEnded = true
			noteIdleTimeout(response)

			// Otherwise a response without a length would seem to be whole.
			request.on("error", error => response.complete || response.destroy(error))

			// Unlike fetch, node:http does not decode, and the caller would take the compressed bytes for the value.
			const encoding = response.headers["content-encoding"] || "identity"
			if (encoding === "identity") resolve(new NodeReply(request, response))
			else fail(new Error(`a proxy has encoded it with ${encoding}: make it honour Accept-Encoding`))
		})
		control.onAbort(() => request.destroy(control.reason)) // After the end of the response, this spares the connection.

		// The requests of one turn of the event loop leave together. The nodes then wake up less often, and need half the CPU.
		setImmediate(() => {
			isWritten = !hasEnded
			if (isWritten) request.end(body)
		})
	})
}

/**
 * Closes a new socket unless it connects in time. No byte of a request leaves before onConnect.
 * @param {Socket} socket
 * @param {() => void} onConnect
 */
function superviseDial(socket, onConnect) {
	const giveUp = () => socket.destroy(Object.assign(new Error("timed out while connecting"), { code: "ETIMEDOUT" }))
	const timer = setTimeout(giveUp, dialTimeout)
	socket.once("close", () => clearTimeout(timer))
	socket.once("encrypted" in socket ? "secureConnect" : "connect", () => {
		clearTimeout(timer)
		onConnect()
	})

	// node:http stops listening at the end of a response, so an abort just before that would crash the program.
	socket.on("error", () => {})
}

/** @implements {Reply} */
class NodeReply {
	#request
	#response
	#wake = () => {}

	/**
	 * @param {http.ClientRequest} request
	 * @param {http.IncomingMessage} response
	 */
	constructor(request, response) {
		this.#request = request
		this.#response = response
		this.status = response.statusCode ?? 0
		this.headers = { get: (/** @type {string} */ name) => response.headers[name.toLowerCase()]?.toString() ?? null }

		const wake = () => this.#wake()
		response.on("readable", wake).on("close", wake)
	}

	get hasArrived() {
		return this.#response.complete
	}

	/** It reports the end only once the connection is back in its pool, so that the next call finds it there. */
	async read() {
		const response = this.#response
		while (!response.destroyed) {
			const chunk = response.read()
			if (chunk) return chunk
			await new Promise(resolve => (this.#wake = () => resolve(undefined)))
		}
		if (!response.readableEnded) throw response.errored ?? new Error("the connection has closed before the end of the response")

		// TLS reports the end of a write one event loop turn late, which in a busy process is after the response. Until then the
		// request owns the socket, and the abort that ends every attempt would close it.
		if (!this.#request.writableFinished) await new Promise(resolve => setImmediate(resolve))
	}
}

/** @type {Map<string, Pool>} */
const pools = new Map() // by the URL of the node; all tables share them, as they would those of fetch

/** @param {string} node */
function poolOf(node) {
	let pool = pools.get(node)
	if (!pool) pools.set(node, (pool = new Pool(new URL(node))))
	return pool
}

/**
 * The connections to one node. Unless it is merged, each request has its own, so none queues behind a long poll. Idle ones hold up
 * no exit.
 */
class Pool {
	offers = 0 // to merge, in responses since the last shared connection was dialled
	/** @type {SharedConnection | undefined} */
	#shared
	#dialledAt = -Infinity // of the last shared connection
	#library
	#agent
	#address
	#prefix

	/** @param {URL} url */
	constructor(url) {
		const isSecure = url.protocol === "https:"
		this.#library = isSecure ? https : http
		this.#agent = newAgent(isSecure)
		this.#address = urlToHttpOptions(url)
		this.#prefix = url.pathname.replace(/\/$/, "")

		this.#agent.on("free", socket => lastUses.set(socket, { endedAt: Date.now(), bytesRead: socket.bytesRead }))
	}

	/**
	 * @param {string} method
	 * @param {string} path
	 * @param {{[name: string]: string}} headers
	 */
	request(method, path, headers) {
		this.#dropStale()

		// A flat list of headers would be cheaper. But tracers such as OpenTelemetry take it for an object, and a write would
		// lose its condition.
		const { hostname, port } = this.#address
		return this.#library.request({ agent: this.#agent, hostname, port, method, path: this.#prefix + path, headers })
	}

	/** Returns the shared connection if a request can use it now, or a new one if that is due. */
	sharedConnection() {
		if (this.#shared?.takesRequest()) return this.#shared
		if (!this.#isDueToShare) return undefined

		this.offers = 0
		this.#dialledAt = now()
		try {
			return (this.#shared = new SharedConnection(this.#dial(), idleTimeout))
		} catch {
			return undefined // A file for TLS is bad. Calls fail once they need a new connection themselves.
		}
	}

	get #isDueToShare() {
		const last = this.#shared
		const hasProxy = this.#prefix !== ""
		if (hasProxy || this.offers < offersToMerge) return false
		if (!last) return true

		const pause = last.wasRefused ? pauseAfterRefusal : pauseAfterFailure
		return last.isRetired && (last.hasOpened || now() - this.#dialledAt >= pause)
	}

	#dial() {
		const isSecure = this.#library === https
		const host = this.#address.hostname ?? ""
		const port = Number(this.#address.port ?? (isSecure ? 443 : 80))
		if (!isSecure) return net.connect({ host, port })
		return tls.connect({ host, port, servername: net.isIP(host) ? undefined : host, ...optionsForTLS() })
	}

	/** Closes idle connections until the newest, which the agent takes, is usable. A write on a stale one would end with Unknown. */
	#dropStale() {
		const idle = this.#agent.freeSockets[socketsName] ?? []
		for (let i = idle.length - 1; i >= 0 && isStale(idle[i]); i--) {
			idle[i].destroy().emit("agentRemove") // Otherwise the agent would hand it out until its "close" event.
		}
	}
}

/** @type {WeakMap<Socket, {endedAt: number, bytesRead: number}>} */
const lastUses = new WeakMap()

/** @type {WeakMap<Socket, number>} */
const idleTimeouts = new WeakMap() // ms

/**
 * Notes when a proxy says that it will close the connection. The agent of Node 18 ignores that.
 * @param {http.IncomingMessage} response
 */
function noteIdleTimeout({ headers, socket }) {
	const seconds = /\btimeout=(\d+)/.exec(String(headers["keep-alive"]))?.[1]
	const margin = 1000 // ms for a request to get there
	if (seconds) idleTimeouts.set(socket, Math.min(Number(seconds) * 1000 - margin, idleTimeout))
}

/** @param {Socket} socket an idle one */
function isStale(socket) {
	const { endedAt = 0, bytesRead = 0 } = lastUses.get(socket) ?? {}
	const isClosed = socket.destroyed || socket.readableEnded
	// A node announces that it closes a connection by a last response, which node:http discards.
	const isDismissed = socket.bytesRead > bytesRead
	// The agent's timers do not run while the event loop is blocked or the process is frozen, as in a serverless function.
	const hasExpired = Date.now() - endedAt >= (idleTimeouts.get(socket) ?? idleTimeout)
	return isClosed || isDismissed || hasExpired
}

/** @param {boolean} isSecure */
function newAgent(isSecure) {
	const options = { keepAlive: true, keepAliveMsecs: 60_000, timeout: idleTimeout, maxFreeSockets: Infinity }
	// A resumed TLS session would keep the certificates of the first handshake.
	const agent = isSecure ? new SecureAgent({ ...options, maxCachedSessions: 0 }) : new http.Agent(options)

	// An agent would work out this name three times for each request, to tell its servers apart. Ours has only one.
	return Object.assign(agent, { getName: () => socketsName })
}

/** Reads the files for TLS at each dial, so that renewed ones count. As options of an agent they would cost each request. */
class SecureAgent extends https.Agent {
	/** @param {https.RequestOptions} options */
	createConnection(options) {
		return Reflect.get(https.Agent.prototype, "createConnection").call(this, { ...options, ...optionsForTLS() })
	}
}

/** @type {{pem: string, secureContext: tls.SecureContext} | undefined} */
let lastParsed

/** Parses the TLS files only when their contents change. Parsing a large CA bundle blocks the event loop for about 0.1 s. */
function optionsForTLS() {
	const files = filesForTLS()
	if (!files.ca) return files // The program may change Node's default CAs at any time.

	const pem = [files.ca, files.cert, files.key].join("\0")
	if (lastParsed?.pem !== pem) lastParsed = { pem, secureContext: tls.createSecureContext(files) }
	return { ...files, secureContext: lastParsed.secureContext }
}

function filesForTLS() {
	const cert = fileOf("DHT_CERT")
	const key = cert && (fileOf("DHT_KEY") ?? cert)
	return { ca: fileOf("DHT_CA"), cert, key }
}

/** @param {string} variable of the environment, with the name of a file */
function fileOf(variable) {
	const name = process.env[variable]?.trim()
	try {
		const text = name ? readFileSync(name) : undefined
		const isUTF16 = ["fffe", "feff"].includes(text?.toString("hex", 0, 2) ?? "") // as Windows PowerShell writes it
		if (isUTF16) throw new Error("it is UTF-16, and must be UTF-8: iconv -f UTF-16 -t UTF-8 FILE converts it")
		return text
	} catch (error) {
		throw new Error(`${variable} names a file that cannot be read: ${/** @type {Error} */ (error).message}`)
	}
}
