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
import process from "node:process"
import { urlToHttpOptions } from "node:url"

import { Table as FetchTable } from "./dht.js"

export * from "./dht.js"

/** @import { Socket } from "node:net" */
/** @import { Reply, Transport } from "./dht.js" */

// dht.js relies on these two being those of fetch.
const dialTimeout = 10_000 // ms
const idleTimeout = 4_000 // ms; proxies close idle connections from 5 s on

/** The table of a cluster. */
export class Table extends FetchTable {}

// Bun and Deno build node:http on their fetch, which resends writes unless dht.js prevents it.
if (!("Bun" in globalThis || "Deno" in globalThis)) Reflect.set(Table, Symbol.for("pipelinedht.transport"), send)

/** @type {Transport} */
function send(node, { method, path, headers, body }, control) {
	return new Promise((resolve, reject) => {
		let hasConnected = false
		/** @param {unknown} cause */
		const fail = cause => reject(Object.assign(new Error("the request has failed", { cause }), { isUnsent: !hasConnected }))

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
		request.on("response", response => {
			// Otherwise a response without a length would seem to be whole.
			request.on("error", error => response.complete || response.destroy(error))

			// Unlike fetch, node:http does not decode, and the caller would take the compressed bytes for the value.
			const encoding = response.headers["content-encoding"] || "identity"
			if (encoding === "identity") resolve(new NodeReply(response))
			else fail(new Error(`a proxy has encoded it with ${encoding}: make it honour Accept-Encoding`))
		})
		control.onAbort(() => request.destroy(control.reason)) // After the end of the response, this spares the connection.
		request.end(body)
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

	// The agent would hand out a socket that the node has closed for one more turn of the event loop.
	socket.once("end", () => socket.destroy())
}

/** @implements {Reply} */
class NodeReply {
	#response
	#wake = () => {}

	/** @param {http.IncomingMessage} response */
	constructor(response) {
		this.#response = response
		this.status = response.statusCode ?? 0
		this.headers = { get: (/** @type {string} */ name) => response.headers[name.toLowerCase()]?.toString() ?? null }

		const wake = () => this.#wake()
		response.on("readable", wake).on("close", wake)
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

/** The connections to one node. Each request has its own, so none queues behind a long poll. Idle ones hold up no exit. */
class Pool {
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

		this.#agent.on("free", socket => idleSince.set(socket, Date.now()))
	}

	/**
	 * @param {string} method
	 * @param {string} path
	 * @param {{[name: string]: string}} headers
	 */
	request(method, path, headers) {
		this.#dropStale()
		const { hostname, port } = this.#address
		return this.#library.request({ agent: this.#agent, hostname, port, method, path: this.#prefix + path, headers })
	}

	/**
	 * Closes the connections that have been idle for too long. The agent's timers do that too, but not while the event loop is
	 * blocked or the process is frozen, as in a serverless function. A write on such a connection would end with Unknown.
	 */
	#dropStale() {
		const oldest = Date.now() - idleTimeout
		for (const sockets of Object.values(this.#agent.freeSockets)) {
			for (const socket of sockets ?? []) {
				if ((idleSince.get(socket) ?? 0) > oldest) break // They are in the order in which they became idle.
				socket.destroy()
			}
		}
	}
}

/** @type {WeakMap<Socket, number>} */
const idleSince = new WeakMap()

/** @param {boolean} isSecure */
function newAgent(isSecure) {
	const options = { keepAlive: true, keepAliveMsecs: 60_000, timeout: idleTimeout, maxFreeSockets: Infinity }
	return isSecure ? new SecureAgent(options) : new http.Agent(options)
}

/** Reads the files for TLS at each dial, so that renewed ones count. As options of an agent they would cost each request. */
class SecureAgent extends https.Agent {
	/** @param {https.RequestOptions} options */
	createConnection(options) {
		const cert = fileOf("DHT_CERT")
		const key = cert && (fileOf("DHT_KEY") ?? cert)
		return Reflect.get(https.Agent.prototype, "createConnection").call(this, { ...options, ca: fileOf("DHT_CA"), cert, key })
	}
}

/** @param {string} variable of the environment, with the name of a file */
function fileOf(variable) {
	const name = process.env[variable]?.trim()
	try {
		return name ? readFileSync(name) : undefined
	} catch (error) {
		throw new Error(`${variable} names a file that cannot be read: ${/** @type {Error} */ (error).message}`)
	}
}
