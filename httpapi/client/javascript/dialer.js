// How pipelinedht/node opens a connection: session resumption, and how many dials a node's distance calls for.

import net from "node:net"
import { performance } from "node:perf_hooks"
import { urlToHttpOptions } from "node:url"

import { connectTLS, optionsForTLS } from "./tlsfiles.js"
import { hungAfter } from "./waiting.js"

/** @import tls from "node:tls" */

const dialCost = { tls: 2, tcp: 0.1 } // ms of CPU, roughly
const assumedWait = 15 // ms that a dial is assumed to wait for the network, until one has been measured
const maxSessionAge = 3_600_000 // ms

/** Opens connections to one node. */
class Dialer {
	#fastestDial = hungAfter * 1000 // ms; distance alone cannot explain a slower one
	#networkWait = assumedWait // ms
	/** @type {number | undefined} */
	#idleAtFirstDial // the event loop's idle time in ms when the first dial after the last successful one began
	/** @type {{ticket: Buffer, secureContext: tls.SecureContext, expiresAt: number} | undefined} */
	#session

	/** @param {URL} url */
	constructor(url) {
		const { hostname, port } = urlToHttpOptions(url)
		this.isSecure = url.protocol === "https:"
		this.host = hostname ?? ""
		this.port = Number(port ?? (this.isSecure ? 443 : 80))
		this.prefix = url.pathname.replace(/\/$/, "")
		this.readyEvent = this.isSecure ? "secureConnect" : "connect"
	}

	/** How many dials may be in flight: as many as the CPU can handle while one waits for the network. A distant node gets more. */
	get maxDials() {
		return 1 + Math.floor(this.#networkWait / (this.isSecure ? dialCost.tls : dialCost.tcp))
	}

	/**
	 * Returns a socket that emits readyEvent once it is connected. It throws if a TLS file is bad.
	 * @returns {net.Socket}
	 */
	dial() {
		const socket = this.isSecure ? this.#dialTLS() : net.connect({ host: this.host, port: this.port })
		const begun = performance.now()
		// A dial that begins near the end of a stall would pass for one to a distant node, so it counts the earlier dials' wait too.
		const idleBefore = (this.#idleAtFirstDial ??= performance.eventLoopUtilization().idle)

		// Load must not pass for distance. The fastest dial excludes a busy node, and the idle time a busy event loop.
		return socket.once(this.readyEvent, () => {
			this.#idleAtFirstDial = undefined
			this.#fastestDial = Math.min(this.#fastestDial, performance.now() - begun)
			const waited = performance.eventLoopUtilization().idle - idleBefore
			const hasMetStall = waited > 2 * this.#fastestDial
			if (!hasMetStall) this.#networkWait = Math.min(this.#fastestDial, waited)
		})
	}

	/**
	 * A resumed handshake verifies no certificate. So a session is resumed only while the TLS files are unchanged and the node's
	 * certificates are valid. Without DHT_CA there is no resumption, because a change of Node's default CAs would go unnoticed.
	 */
	#dialTLS() {
		const { host, port } = this
		const options = optionsForTLS()
		const { secureContext } = options
		const last = this.#session
		const session = last && last.secureContext === secureContext && Date.now() < last.expiresAt ? last.ticket : undefined
		const socket = connectTLS({ host, port, servername: net.isIP(host) ? undefined : host, session, ...options })

		socket.once("session", ticket => {
			const isVerified = socket.authorized && !socket.isSessionReused()
			if (secureContext && isVerified && this.#session === last) this.#session = { ticket, secureContext, expiresAt: expiryOf(socket) }
		})
		// Some servers fail the handshake instead of ignoring a ticket that they cannot use.
		return socket.on("error", () => {
			if (!socket.authorized) this.#session = undefined
		})
	}
}

/**
 * Returns the time in ms until which the session of a full handshake may be resumed.
 * @param {tls.TLSSocket} socket
 */
function expiryOf(socket) {
	const chain = new Set([socket.getPeerCertificate(true)])
	for (const certificate of chain) if (certificate?.issuerCertificate) chain.add(certificate.issuerCertificate)
	return Math.min(Date.now() + maxSessionAge, ...[...chain].map(certificate => Date.parse(certificate?.valid_to)))
}

export { Dialer }
