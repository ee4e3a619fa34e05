// The path of every request: retries and failover.

import { bytesOf } from "./arguments.js"
import { TableError, Unknown } from "./errors.js"
import { countUntil, inFlight, isCrossOrigin, isOfConnecting, reserveConnection, unreachable, untrusted } from "./network.js"
import { Queue } from "./queue.js"
import {
	Answer, atomicPath, elsewhere, fieldsOf, getReady, getRing, hasIdempotency, idempotencyLevel, isOK, isRead, isTooLow,
	isUrgent, isWatch, linesRequest, mayRepeat, needsUpgrade, noQuorum,
} from "./request.js"
import { Control, Lines, Watchdog, headersOf, isMisleading, probeAfter, silence, statusOf } from "./transport.js"
import { after, afterRunning, backOff, now, stopwatch, whenAborted } from "./waiting.js"

/** @import { Balancer } from "./balancer.js" */
/** @import { Level, Request } from "./request.js" */

const levelTTL = 10 // seconds for which a level that is too low is believed
const maxRetryAge = 120 // seconds; the cluster forgets an idempotency key after 300
const resumeTimeout = 15 // least seconds for a node to resume a watch, or to find that the quorum is lost
const dialTimeout = 10 // seconds after which Node gives up a dial
const quickestRestart = 4 // seconds, of a whole cluster; after these, Node needs a new connection anyway
const maxOverdue = 4 // attempts that a call keeps open; only a watch or a lookup waits for more turns than that
const superseded = new Error("another attempt has taken its place")
const nothing = new Uint8Array()

/**
 * The nodes of a cluster. A request goes to the one that the balancer picks, and then to the next ones.
 *
 * Each request names the cluster. A node that has left this cluster answers 421 and does nothing. Otherwise
 * it would carry the request out alone, and the cluster would never know.
 */
class Nodes {
	#balancer // Copies share it.
	#queue = new Queue()
	#token
	#cluster // its ID; an answer to "*" tells it
	#isOfLock = false // Requests stay in one cluster, and after Unknown the caller finds out whether its write took effect.
	/** @type {Lookup<Answer | undefined> | undefined} */
	#looking // for the cluster
	/** @type {Map<string, Level & {age: () => number}>} */
	#levels = new Map() // by cluster; copies share them
	/** @type {Lookup<Level> | undefined} */
	#readingLevel

	/**
	 * @param {Balancer} balancer
	 * @param {string} token
	 * @param {number} timeout
	 */
	constructor(balancer, token, timeout) {
		this.#balancer = balancer
		this.#token = token
		this.timeout = timeout
		// The first one of several nodes may have left. Pages of other sites cannot look whether it is ready.
		this.#cluster = this.#balancer.size > 1 && !globalThis.location ? "" : "*"
	}

	/** Returns the same nodes for the requests of one lock. */
	forLock() {
		const nodes = new Nodes(this.#balancer, this.#token, this.timeout)
		nodes.#cluster = this.#cluster
		nodes.#levels = this.#levels
		nodes.#isOfLock = true
		return nodes
	}

	/**
	 * Sends a request to one node after another until one of them has carried it out or refused it.
	 * @param {Request} request
	 */
	async send(request) {
		const begun = now()
		const hedge = new Hedge()
		const retry = () => this.#retry(request, hedge, begun)
		// A long poll or a watch would keep its place for long. A lock has its own Nodes, and so waits behind nothing.
		const skipsQueue = request.wait || isWatch(request) || isUrgent(request)

		let answer
		try {
			answer = await (skipsQueue ? retry() : this.#queue.run(request, request.timeout ?? this.timeout, retry))
		} finally {
			hedge.close()
		}

		if (!isUrgent(request) && this.#balancer.isDueToSpread(this.#cluster)) {
			await this.#balancer.spread(this.#cluster, now() - begun, request.signal)
		}
		return answer
	}

	/**
	 * Makes the attempts of a call.
	 *
	 * An attempt that was given up may arrive at any later time. So only these writes are sent again when they may have been
	 * sent before:
	 *
	 * - A write with an idempotency key. The cluster answers a late copy from its receipt. From feature level 9, that includes
	 *   renewals, and the acquisitions that Lock repeats.
	 * - A lock's own renewal. Each asks for the same TTL, and its version ends with the lock.
	 *
	 * Two gaps remain: a copy that outlives its receipt, and renewals and acquisitions below level 9.
	 * A late copy then sets an earlier TTL, or takes a free lock for one TTL.
	 * @param {Request} request
	 * @param {Hedge} hedge
	 * @param {number} begun when the call was made, since its time in the queue counts
	 */
	async #retry(request, hedge, begun) {
		const { wait = 0, timeout = this.timeout } = request
		let until = begun + timeout + wait
		let minAttempts = request.onWait ? this.#balancer.size : 1
		/** @type {Map<string, string>} */
		const others = new Map() // nodes that are in other clusters
		const age = stopwatch()
		// A node or a connection may hang, so others get a turn. But a large value may take long to send.
		const isQuick = mayRepeat(request) && (request.body?.length ?? 0) < 1 << 20
		const turn = wait + timeout / (isQuick ? 4 : 1)
		// A write that has queued for nearly all its time would end as Unknown, so its response may come after the timeout.
		const earliestEnd = isRead(request) ? 0 : now() + timeout / 4

		for (let attempts = 1, repeated = false; ; attempts++) {
			/** @type {Answer | undefined} */
			let answer
			request.signal?.throwIfAborted()
			if (!this.#cluster) answer = await this.#awaitLookup(this.#lookForCluster(), request.signal)
			if (!answer || isRead(request)) { // Any node may have the value, also if none is ready.
				if (attempts > 1 || !isUrgent(request)) await this.#balancer.recheck(age(), request.signal)
				/** @type {string} */
				const node = answer ? this.#balancer.current : this.#balancer.pick(attempts > 1)
				const end = Math.max(until, earliestEnd)
				answer = request.cluster ? await this.#confirmCluster(node, request, end, repeated) : undefined
				answer ??= await hedge.run(turn, hedged => this.#attempt(node, request, end, repeated, hedged))
			}

			// A proxy in front of a cluster of one has no other node that could have got the write before.
			if (answer.status === elsewhere && request.cluster && this.#knownLevel?.isStandalone) answer.sent = false
			repeated ||= mayRepeat(request) ? !answer.hadNoEffect : answer.sent
			if (answer.isSuccess) {
				if (this.#cluster === "*") this.#cluster = answer.cluster
				return answer
			}

			if (answer.isRefusal) throw answer.error
			if (answer.status === elsewhere) others.set(answer.node, answer.cluster)
			if (answer.status === elsewhere && !request.cluster) this.#follow(others)
			if (request.cluster && others.size === this.#balancer.size) {
				// No other cluster knows the idempotency key. The next write looks where the nodes are.
				this.#levels.delete(request.cluster)
				throw answer.error
			}

			if (request.onWait && answer.code === noQuorum) {
				request.onWait(answer.error)
				until = now() + timeout
				minAttempts = attempts + this.#balancer.size
			}

			const askedAll = attempts % this.#balancer.size === 0
			// fetch does not tell whether it has connected. The dial may be slow, or only this connection silent.
			const mayStillConnect = hedge.firstOverdue && (attempts === 1 || age() < dialTimeout)
			const areWrong = askedAll && !this.#balancer.hasConnected && !mayStillConnect // the addresses
			const isLate = now() > until && attempts >= minAttempts
			const isLast = areWrong || isLate || !answer.allowsAnother
			await this.leave(answer.node, askedAll && !isLast, request.signal)
			if (isLast || (request.idempotencyKey && repeated && age() > maxRetryAge)) throw answer.error
		}
	}

	/**
	 * Sends a renewal or a waiting write with an idempotency key, unless the cluster refuses that. Below feature level 9 it does
	 * so at once, and the request goes as it is. With the key, any renewal is retried. A waiting write is not, since the oldest
	 * releases ignore the key.
	 * @param {Request} request
	 * @param {string} idempotencyKey
	 * @param {() => void} [onWithoutKey] is called before the request goes as it is
	 */
	async sendWithOptionalReceipt(request, idempotencyKey, onWithoutKey) {
		let sinceRefused = this.#balancer.sinceKeyRefused
		// Those releases do not let a page of another origin send the headers.
		const mayFailPreflight = isCrossOrigin(this.#balancer.current) && ![...this.#levels.values()].some(hasIdempotency)
		if (sinceRefused() > levelTTL && !mayFailPreflight) {
			// A proxy that saw Idempotency-Key might repeat the write, and a 503 would prove nothing.
			const headers = { ...request.headers, "DHT-Idempotency": `key=${idempotencyKey}` }
			try {
				return await this.send({ ...request, headers, idempotent: request.method === "PATCH" })
			} catch (error) {
				const lacksSpace = error instanceof TableError && error.code === "no_space" && !(error instanceof Unknown)
				if (lacksSpace && request.method === "PATCH") return this.send({ ...request, idempotent: false })
				const isRefused = error instanceof TableError && (error.status === 400 || error.code === "unsupported")
				if (!isRefused) throw error
			}
			sinceRefused = stopwatch()
		}

		onWithoutKey?.()
		const answer = await this.send(request)
		this.#balancer.sinceKeyRefused = sinceRefused // Nothing else was wrong with the request.
		return answer
	}

	/**
	 * Sends a renewal without a version so that it can be retried. The oldest releases ignore an idempotency key instead of
	 * refusing it, so only their level tells. If reading that uses up the timeout, the renewal gets one short attempt.
	 * @param {Request} request
	 * @param {string} key
	 */
	async sendRenewal(request, key) {
		const { timeout = this.timeout, signal } = request
		const level = this.#knownLevel ?? (await this.#levelWithin(timeout, key, signal))
		if (!level) return this.send({ ...request, timeout: timeout / 4 })
		return hasIdempotency(level) ? this.sendWithOptionalReceipt(request, newIdempotencyKey()) : this.send(request)
	}

	/**
	 * Returns the feature level, or undefined if the time is over first. Other calls may still wait for the same lookup.
	 * @param {number} seconds
	 * @param {string} key
	 * @param {AbortSignal} [signal]
	 */
	async #levelWithin(seconds, key, signal) {
		signal?.throwIfAborted()
		const control = new Control()
		control.follow(signal)
		const timer = afterRunning(Math.max(seconds, 0.1), () => control.abort())

		try {
			return await this.level(key, control.signal)
		} catch (error) {
			if (signal?.aborted || !control.isAborted) throw error
			return undefined
		} finally {
			clearInterval(timer)
			control.abort()
		}
	}

	/**
	 * Sends a write with an idempotency key, so that it can be retried, if the cluster honours those. Older releases
	 * ignore it, and would apply the write twice. A write that waits cannot have one. A request that has the caller's
	 * idempotency key is never sent without it.
	 * @param {Request} request
	 * @param {string} key one that the request is about
	 */
	async sendWithReceipt(request, key) {
		if (request.wait) return this.send(request)
		try {
			return await this.#sendAtLevel(request, key)
		} catch (error) {
			if (!(error instanceof TableError) || error instanceof Unknown || error.status !== elsewhere) throw error
		}
		// All nodes had moved to another cluster before the write was sent, so it may follow them.
		return this.#sendAtLevel(request, key)
	}

	/**
	 * @param {Request} request
	 * @param {string} key
	 */
	async #sendAtLevel(request, key) {
		const { idempotencyKey, signal } = request
		if (!isRead(request)) await this.awaitCluster(signal)
		const level = await (idempotencyKey ? this.#requiredLevel(key, signal) : this.level(key, signal))
		const isPlainRead = isRead(request) && !idempotencyKey
		if (isPlainRead || !hasIdempotency(level)) return this.send({ ...request, needsUpgrade: request.path === atomicPath && isTooLow(level) })
		return this.send({ ...request, cluster: level.cluster, idempotencyKey: idempotencyKey ?? newIdempotencyKey() })
	}

	/**
	 * Returns a level that has idempotency keys. It retries and fails as the write itself would.
	 * @param {string} key
	 * @param {AbortSignal} [signal]
	 */
	async #requiredLevel(key, signal) {
		const until = now() + this.timeout
		let level = await this.level(key, signal)
		while (level.failure) {
			this.#levels.delete(this.#cluster)
			if (!level.failure.allowsAnother || !this.#balancer.hasConnected || now() > until) throw level.failure.error
			await backOff(signal)
			level = await this.level(key, signal)
		}
		if (!hasIdempotency(level)) throw new TableError(`an idempotency key ${needsUpgrade}`, 0, "unsupported")
		return level
	}

	/**
	 * Returns the feature level of the cluster. It asks each node at most once.
	 * @param {string} key one that the caller is going to use
	 * @param {AbortSignal} [signal]
	 * @returns {Promise<Level>}
	 */
	async level(key, signal) {
		signal?.throwIfAborted()
		const known = this.#knownLevel
		if (known) return known
		this.#readingLevel ??= new Lookup(needless => this.#readLevel(key, needless).finally(() => (this.#readingLevel = undefined)))
		return this.#awaitLookup(this.#readingLevel, signal)
	}

	/**
	 * Waits for a lookup that calls share. If the caller gives up, the next call starts a new one at another node.
	 * @template T
	 * @param {Lookup<T>} lookup
	 * @param {AbortSignal} [signal]
	 */
	async #awaitLookup(lookup, signal) {
		const [node] = this.#balancer.inOrder()
		try {
			return await lookup.join(signal)
		} catch (error) {
			if (signal?.aborted) {
				this.#balancer.abandon(this.#balancer.endpoints[node], false)
				this.#looking = this.#readingLevel = undefined
			}
			throw error
		}
	}

	get #knownLevel() {
		const known = this.#levels.get(this.#cluster)
		// A level never falls, but it rises with an upgrade. And a cluster of one may grow.
		const lasts = known && hasIdempotency(known) && !known.isStandalone
		return known && (lasts || known.age() < levelTTL) ? known : undefined
	}

	/**
	 * @param {string} key
	 * @param {AbortSignal} signal
	 */
	async #readLevel(key, signal) {
		let failure = this.#cluster ? undefined : await this.#lookForCluster().join(signal)
		if (failure) return { failure }

		/** @type {Map<string, string>} */
		const others = new Map() // nodes that are in other clusters
		for (const node of this.#balancer.inOrder()) {
			if (this.#knownLevel) break
			const level = await this.#levelAt(node, key, signal)
			if (level.cluster && this.#cluster === "*") this.#cluster = level.cluster
			const isFinal = !level.failure || level.failure.isSuccess || !level.failure.allowsAnother // A proxy may refuse the path.
			if (isFinal) this.#levels.set(level.cluster ?? this.#cluster, { ...level, age: stopwatch() })
			if (this.#knownLevel) break

			failure = level.failure ?? new Answer(getRing, node, elsewhere, bytesOf("the node is in another cluster"), {})
			if (failure.status === elsewhere) others.set(node, level.cluster ?? failure.cluster)
			await this.leave(node, false)
		}

		this.#follow(others)
		const earlier = this.#levels.get(this.#cluster)
		return this.#knownLevel ?? (earlier && hasIdempotency(earlier) ? earlier : { failure })
	}

	/**
	 * Asks one node for the feature level.
	 * @param {string} node
	 * @param {string} key
	 * @param {AbortSignal} signal
	 * @returns {Promise<Level>}
	 */
	async #levelAt(node, key, signal) {
		const until = now() + Math.min(this.timeout, 5)
		if (isCrossOrigin(node)) {
			// A page of another origin may not read the ring. But any transaction that is decided proves the level.
			const check = linesRequest(atomicPath, [{ op: "check", key, absent: true }])
			const answer = await this.#attempt(node, { ...check, needsUpgrade: true, signal }, until, false)
			if (![200, 412].includes(answer.status)) return { failure: answer }
			return answer.cluster === "*" ? {} : { cluster: answer.cluster, level: idempotencyLevel }
		}

		const answer = await this.#attempt(node, { ...getRing, signal }, until, false)
		const { cluster, level, peers } = answer.json ?? {}
		return answer.isSuccess && cluster ? { cluster, level, isStandalone: peers?.length === 1 } : { failure: answer }
	}

	/**
	 * Makes the next request go to the next node, unless another request has done so.
	 * @param {string} node
	 * @param {boolean} pause
	 * @param {AbortSignal} [signal]
	 */
	async leave(node, pause, signal) {
		this.#balancer.leave(node)
		if (pause) await backOff(signal)
	}

	/**
	 * Waits for the cluster as a write would. Without it, the write could get no idempotency key.
	 * @param {AbortSignal} [signal]
	 */
	async awaitCluster(signal) {
		const until = now() + this.timeout
		for (;;) {
			signal?.throwIfAborted()
			const failure = this.#cluster ? undefined : await this.#awaitLookup(this.#lookForCluster(), signal)
			if (!failure) return
			if (!this.#balancer.hasConnected || now() > until) throw failure.error
			await backOff(signal)
		}
	}

	/** Runs findCluster once for all who need it now. */
	#lookForCluster() {
		const hedge = new Hedge()
		this.#looking ??= new Lookup(needless => this.#findCluster(hedge, needless).finally(() => {
			hedge.close()
			this.#looking = undefined
		}))
		return this.#looking
	}

	/**
	 * Yields what each node says of its readiness within a second. If none responds, the first gets the time of an only address.
	 * @param {Hedge} hedge
	 * @param {AbortSignal} signal
	 */
	async *#readiness(hedge, signal) {
		const turn = Math.min(this.timeout / 4, probeAfter)
		for (const node of this.#balancer.inOrder()) {
			const until = now() + Math.min(this.timeout, dialTimeout)
			yield hedge.run(turn, hedged => this.#attempt(node, { ...getReady, signal }, until, false, hedged))
		}
		if (hedge.firstOverdue && !this.#balancer.isAnyUp) yield hedge.firstOverdue
	}

	/**
	 * Learns the cluster from a node that is ready. If none is, the answer of one says why. A node that has left
	 * its cluster is not ready, and a read that goes on regardless must skip it.
	 * @param {Hedge} hedge
	 * @param {AbortSignal} signal
	 */
	async #findCluster(hedge, signal) {
		const clusters = new Set()
		/** @type {string[]} */
		const members = [] // the nodes that do not say that they have left
		let answer
		for await (answer of this.#readiness(hedge, signal)) {
			if (this.#cluster) return undefined // Another lookup was faster.
			if (answer.isFinal) { // A proxy may refuse this path.
				this.#cluster = answer.cluster
				this.#balancer.current = answer.node
				return
			}

			clusters.add(answer.status ? answer.cluster : "")
			if (!answer.hasLeft) members.push(answer.node)
			await this.leave(answer.node, false)
		}

		if (members.length > 0) this.#balancer.current = members[0]
		if (answer && (clusters.size > 1 || clusters.has(""))) {
			answer.sent = false // The caller's request was not sent.
			return answer
		}
		this.#cluster = [...clusters][0]
	}

	/**
	 * Goes on in another cluster if all nodes are there.
	 * @param {Map<string, string>} others
	 */
	#follow(others) {
		if (others.size < this.#balancer.size) return
		const clusters = new Set(others.values())
		if (clusters.size > 1 || this.#isOfLock) {
			const reason = "no given node is in the cluster of your earlier requests: give other addresses"
			throw new TableError(reason, elsewhere, "wrong_cluster")
		}
		this.#cluster = [...clusters][0]
	}

	/**
	 * Returns why a write with an idempotency key should not be sent to a node, if there is a reason. A node in memory
	 * restarts as a new cluster. Its 421 to the write itself would leave the outcome open.
	 *
	 * fetch does not tell whether a connection is new. So the node is asked if it has failed or closed one, or if its whole
	 * cluster can have restarted since it was last heard.
	 * @param {string} node
	 * @param {Request} request
	 * @param {number} until
	 * @param {boolean} repeated
	 */
	async #confirmCluster(node, request, until, repeated) {
		const endpoint = this.#balancer.endpoints[node]
		const mayHaveRestarted = endpoint.state !== "up" || endpoint.hasClosed || now() - endpoint.heardAt > quickestRestart
		if (!mayHaveRestarted || isCrossOrigin(node)) return undefined

		const limit = Math.min(until - now(), this.timeout / 4, 5)
		const ready = await this.#attempt(node, { ...getReady, signal: request.signal }, now() + limit, false)
		const unsent = { sent: false, repeated }
		if (ready.cluster !== request.cluster && ready.cluster !== "*") {
			endpoint.state = "down"
			const headers = fieldsOf({ "DHT-Cluster": ready.cluster, "DHT-Error": "wrong_cluster" })
			return new Answer(request, node, elsewhere, bytesOf("the node is in another cluster"), { ...unsent, headers })
		}
		return !ready.sent || this.#balancer.shouldLeave(endpoint) ? new Answer(request, node, 0, ready.body, unsent) : undefined
	}

	/**
	 * Sends a request to one node.
	 * @param {string} node
	 * @param {Request} request
	 * @param {number} until when the last attempt has to end
	 * @param {boolean} repeated
	 * @param {Hedged} [hedged]
	 * @returns {Promise<Answer>}
	 */
	async #attempt(node, request, until, repeated, hedged) {
		const { method, path, body, wait = 0, signal } = request
		const limit = Math.max(request.onWait ? resumeTimeout : 0.1, until - now())
		const turn = Math.max(request.onWait ? resumeTimeout : 0.1, Math.min(limit, hedged?.turn ?? limit))

		const control = hedged?.control ?? new Control()
		signal?.throwIfAborted()
		control.follow(signal)
		const isLong = wait > 0 || isWatch(request)
		const isBrief = isLong && !reserveConnection(node, control.signal)
		const headers = headersOf(request, this.#cluster, this.#token, isBrief ? 0 : wait)

		const endpoint = this.#balancer.endpoints[node]
		const mayLeave = mayRepeat(request) || (this.#isOfLock && wait > 0)
		const onStuck = () => this.#queue.release(request) // This write has to wait, but the calls behind it can use another node.
		const watchdog = new Watchdog(this.#balancer, endpoint, control, { mayLeave, isWatch: isWatch(request), onStuck })
		if (globalThis.location) countUntil(inFlight, node, control.signal)

		const endTurn = () => {
			endpoint.suspect()
			hedged?.onOverdue(new Answer(request, node, 0, bytesOf(`no response: timed out after ${turn.toFixed(1)} s`), { repeated }))
		}
		const turnTimer = turn < limit ? afterRunning(turn, endTurn) : undefined

		try {
			const message = { method, path, headers, body, mayResend: mayRepeat(request) }
			const response = await watchdog.within(limit, endpoint.send(message, control))
			clearInterval(turnTimer)
			endpoint.noteResponse(response)

			const status = statusOf(response)
			if (isMisleading(response) && ![getReady.path, getRing.path].includes(path)) throw new Error("the response is from a proxy, not from a node")
			this.#balancer.hasConnected = true

			const more = { headers: response.headers, repeated }
			if (request.stream && isOK(status)) {
				const stream = new Lines(watchdog.chunksOf(response, silence), control, signal)
				return Object.assign(new Answer(request, node, status, nothing, { ...more, stream }), { isBrief })
			}

			const answer = new Answer(request, node, status, await watchdog.bodyOf(response, turn), more)
			if (request.operations && (isOK(status) || status === 412 || status === 409)) return answer.withLines(request.operations)
			return request.deletes && isOK(status) ? answer.onlyLine : answer
		} catch (error) {
			clearInterval(turnTimer)
			control.abort()
			if (signal?.aborted) this.#balancer.abandon(endpoint, wait > 0)
			signal?.throwIfAborted()

			const { cause = error, isUnsent } = /** @type {any} */ (error)
			if (cause.code === "UND_ERR_REQ_CONTENT_LENGTH_MISMATCH") {
				// After a 421, fetch sends the request again. Node 18 fails at that, because it has used up the body.
				const { status, headers } = await this.#attempt(node, { ...getReady, signal }, until, false)
				const reason = bytesOf("the node is in another cluster")
				return new Answer(request, node, status && elsewhere, reason, { headers, sent: Boolean(request.idempotencyKey), repeated })
			}

			if (watchdog.hasFired || unreachable.test(cause.code)) endpoint.suspect()
			else if (control.reason !== superseded) endpoint.state = "down"
			const hint = untrusted.test(cause.code) ? ": for a private CA, set DHT_CA=FILE, and with fetch NODE_EXTRA_CA_CERTS=FILE" : ""
			const reason = bytesOf(`no response: ${cause.message || cause.code || cause}${hint}`)
			return new Answer(request, node, 0, reason, { sent: !isUnsent && !isOfConnecting(cause, request), repeated })
		}
	}
}

/**
 * A lookup that calls share. It ends a second after the last of them has given up, so that a silent node holds up no exit.
 * If it ended at once, calls with less time than the first handshake takes would never get a connection.
 * @template T
 */
class Lookup {
	#needless = new AbortController()
	#callers = 0
	#result
	/** @type {ReturnType<typeof after> | undefined} */
	#timer

	/** @param {(needless: AbortSignal) => Promise<T>} look */
	constructor(look) {
		this.#result = look(this.#needless.signal).finally(() => clearTimeout(this.#timer))
	}

	/**
	 * Waits for the result, or throws when the signal aborts.
	 * @param {AbortSignal} [signal]
	 * @returns {Promise<T>}
	 */
	join(signal) {
		this.#callers++
		clearTimeout(this.#timer)
		return new Promise((resolve, reject) => {
			const stopListening = whenAborted(signal, () => {
				reject(signal?.reason)
				if (--this.#callers === 0) this.#timer = after(probeAfter, () => this.#needless.abort())
			})
			this.#result.then(resolve, reject).finally(stopListening)
		})
	}
}

/**
 * An attempt that calls onOverdue if no response has begun after `turn` seconds, and goes on until control aborts.
 * @typedef {{turn: number, control: Control, onOverdue: (timeout: Answer) => void}} Hedged
 */

/** The attempts of one call. Those that are overdue stay open, and their answers still count. */
class Hedge {
	/** @type {Map<Control, Promise<Answer>>} */
	#overdue = new Map() // without those that have failed

	/** @returns {Promise<Answer> | undefined} */
	get firstOverdue() {
		return this.#overdue.values().next().value
	}

	/**
	 * Starts an attempt, and returns its answer, its timeout, or the answer to an overdue one.
	 * @param {number} turn
	 * @param {(hedged: Hedged) => Promise<Answer>} start
	 * @returns {Promise<Answer>}
	 */
	run(turn, start) {
		return new Promise((resolve, reject) => {
			const control = new Control()
			let hasEnded = false
			/** @param {Answer} answer */
			const end = answer => {
				hasEnded = true
				resolve(answer)
			}

			/** @param {Answer} timeout */
			const onOverdue = timeout => {
				if (this.#overdue.size < maxOverdue) this.#overdue.set(control, attempt)
				else control.abort(superseded)
				end(timeout)
			}
			const attempt = start({ turn, control, onOverdue })
			attempt.then(answer => {
				if (!answer.isFinal) this.#overdue.delete(control)
				end(answer)
			}, reject)

			for (const [earlier, pending] of this.#overdue) {
				pending.then(answer => {
					if (hasEnded || !answer.isFinal) return
					control.abort(superseded)
					this.#overdue.delete(earlier) // The caller may go on to read its stream.
					end(Object.assign(answer, { repeated: true }))
				}, reject)
			}
		})
	}

	close() {
		for (const control of this.#overdue.keys()) control.abort(superseded)
	}
}

/** Returns a new idempotency key. It must be unique, but need not be secret, so Math.random will do for Node 18. */
function newIdempotencyKey() {
	const parts = globalThis.crypto?.getRandomValues(new Uint32Array(4)) ?? [Date.now(), Math.random(), Math.random()]
	return [...parts].map(part => part.toString(36)).join("-")
}

export { Nodes, newIdempotencyKey }
