/**
 * The JavaScript client of PipelineDHT. It is one file, a module for browsers and for Node 18 and later, and
 * needs no other package. For Node, name the file dht.mjs if your package is not of the type "module".
 *
 *     import { Table } from "./dht.js"
 *
 *     const table = new Table(["a:9876", "b:9876"])    // nodes of one cluster: one is enough, more are safer
 *     await table.put("users/7", "Ada")
 *     await table.add("hits")
 *     console.log((await table.get("users/7"))?.text)
 *     await table.lock("nightly", async lock => { ... })
 *     for await (const flags of table.follow("flags/")) { ... }      // a Map that stays true
 *
 * What it promises:
 *
 *  1. If a node fails, the next one goes on. Only the nodes that you name are asked. A node that has left the
 *     cluster is left out.
 *  2. Reads, waits, lists and feeds go on by themselves. They fail if no node has helped for a minute
 *     (timeout).
 *  3. A write is sent again only if it surely had no effect. If that is not sure, you get Unknown: read the
 *     key before you try again. After any other TableError, nothing took effect.
 *  4. A condition and its write are one step. If the condition does not hold, you get ConditionFailed.
 *  5. A list has each key that exists all the while exactly once. It is complete if it ends without an error.
 *  6. While a lock is held, no other client has it. Its token is higher than the token of any earlier owner.
 *  7. The Map of follow() has all keys, each with its latest value, also after a node has failed.
 *
 * In a page there is one exception. If a connection breaks, the browser itself may send a write again.
 * Without a condition, the write may then take effect twice. With a condition it takes effect once at most,
 * but you may get ConditionFailed although it did.
 *
 * Keys are strings. A byte in a key that is not UTF-8 is a character from U+DC80 to U+DCFF. Times are in
 * seconds.
 *
 * @module
 */

/** A request failed. Nothing took effect, unless this is an Unknown. */
export class TableError extends Error {
	/**
	 * @param {string} message
	 * @param {number} status of HTTP; 0 if no answer came
	 */
	constructor(message, status = 0) {
		super(message)
		this.name = new.target.name
		this.status = status
	}
}

/** A write may have taken effect, or may still do so. Read the key before you try again. */
export class Unknown extends TableError {}

/** The condition of a write did not hold. Nothing took effect. */
export class ConditionFailed extends TableError {}

/** Another client may have the lock. */
export class LockLost extends Error {
	name = "LockLost"
}

/** A key and what it holds. */
export class Record {
	/**
	 * @param {string} key
	 * @param {Uint8Array} bytes the value
	 * @param {number} version Later values of the key have higher versions.
	 * @param {number | undefined} ttl seconds that the value has left to live; undefined: it stays
	 * @param {string} mediaType
	 */
	constructor(key, bytes, version, ttl, mediaType) {
		this.key = key
		this.bytes = bytes
		this.version = version
		this.ttl = ttl
		this.mediaType = mediaType
	}

	/** The value as text. */
	get text() {
		return new TextDecoder().decode(this.bytes)
	}
}

/**
 * What a put may say. After ttl the value is deleted; with "keep", when the one before it would have been.
 * Two conditions are possible: the key has this version, or it is absent. The node waits up to `wait` seconds
 * until the key is absent.
 * @typedef {{ttl?: number | "keep", version?: number, absent?: boolean, wait?: number, mediaType?: string}} PutOptions
 */

/**
 * An operation for Table.batch, with the arguments of put, delete or get.
 * @typedef {{
 *     op: "put" | "delete" | "get", key: string, value?: string | Uint8Array,
 *     ttl?: number, version?: number, absent?: boolean, mediaType?: string,
 * }} Op
 */

/** @typedef {Record | number | boolean | null | TableError} Result */

/** The table of a cluster. */
export class Table {
	#nodes

	/**
	 * Each node is host:port or https://host:port. Without any, it is the server that a page came from, and
	 * elsewhere DHT_ADDR, or else localhost:9876. DHT_TOKEN is used if you give no token. If an authority of
	 * your own signs the nodes' certificates, start Node with NODE_EXTRA_CA_CERTS=ca.pem. With DHT_CA,
	 * host:port stands for https://host:port.
	 * @param {string | string[]} [nodes]
	 * @param {{token?: string, timeout?: number}} [options]
	 */
	constructor(nodes = [], options = {}) {
		const { token = environment.DHT_TOKEN ?? "", timeout = 60 } = known(options, "token timeout")
		const usual = globalThis.location?.origin ?? (environment.DHT_ADDR?.trim() || "localhost:9876")
		const addresses = nodes.length > 0 ? [nodes].flat() : usual.split(/[\s,]+/).filter(Boolean)
		// trim removes what a saved file leaves around a token: a byte-order mark, CR, white space.
		this.#nodes = new Nodes(addresses, String(token || "").trim(), timeout)
	}

	// One key

	/**
	 * Returns what a key holds, or null if it has no value.
	 * @param {string} key
	 */
	async get(key) {
		return (await this.#nodes.ask({ method: "GET", path: pathOf(key) })).record(key)
	}

	/**
	 * Sets the value of a key, and returns its version.
	 * @param {string} key
	 * @param {string | Uint8Array} value
	 * @param {PutOptions} [options]
	 */
	async put(key, value, options = {}) {
		const { ttl, version, absent, wait, mediaType } = known(options, "ttl version absent wait mediaType")
		const headers = conditionOf(version, absent)
		if (ttl !== undefined) headers["DHT-TTL"] = String(ttl)
		if (mediaType) headers["Content-Type"] = mediaType
		// POST does the same as PUT here, but proxies do not send it a second time.
		const request = { method: "POST", path: pathOf(key), headers, body: bytesOf(value), wait }
		return (await this.#nodes.ask(request)).version
	}

	/**
	 * Adds to the number that a key has, and returns the sum. A key without a value counts as 0.
	 *
	 * If the sum would be beyond a limit, you get ConditionFailed, and nothing changes. ttl counts only if the
	 * key has no value yet.
	 * @param {string} key
	 * @param {number} [by]
	 * @param {{min?: number, max?: number, ttl?: number}} [options]
	 */
	async add(key, by = 1, options = {}) {
		const { min, max, ttl } = known(options, "min max ttl")
		const numbers = Object.entries({ add: by, min, max, ttl }).filter(([, number]) => number !== undefined)
		const path = `${pathOf(key)}?${numbers.map(([name, number]) => `${name}=${number}`).join("&")}`
		return Number((await this.#nodes.ask({ method: "POST", path })).text)
	}

	/**
	 * Deletes a key, if it has this version, and returns whether it had a value.
	 * @param {string} key
	 * @param {{version?: number}} [options]
	 */
	async delete(key, options = {}) {
		const { version } = known(options, "version")
		// A batch of one line is a POST. Proxies may send a DELETE twice, and undo another client's write.
		const body = bytesOf(lineOf({ op: "delete", key, version }))
		try {
			const headers = { "Content-Type": ndjson }
			return (await this.#nodes.ask({ method: "POST", path: "/db", headers, body, deletes: `/db/${escapeKey(key)}` })).found
		} catch (error) {
			const status = error instanceof TableError ? error.status : 0
			if (Math.floor(status / 100) !== 3 && ![403, 404, 405].includes(status)) throw error
		}
		// The node has no batches, or a proxy passes on only the paths of keys.
		return (await this.#nodes.ask({ method: "DELETE", path: pathOf(key), headers: conditionOf(version) })).found
	}

	/**
	 * Gives the value of a key a new time to live. The key must have a value, and this version of it.
	 * @param {string} key
	 * @param {number} ttl
	 * @param {{version?: number, timeout?: number, signal?: AbortSignal}} [options]
	 */
	async renew(key, ttl, options = {}) {
		const { version, ...limits } = known(options, "version timeout signal")
		const headers = { "If-Match": "*", ...conditionOf(version), "DHT-TTL": String(ttl) }
		const idempotent = version !== undefined
		await this.#nodes.ask({ method: "PATCH", path: pathOf(key), headers, idempotent, ...limits })
	}

	/**
	 * Waits until a key is not as you have seen it, and returns what it holds then. null stands for a key
	 * without a value. If nothing changes before the timeout, you get seen again.
	 * @param {string} key
	 * @param {Record | null} [seen]
	 * @param {{timeout?: number, signal?: AbortSignal}} [options]
	 */
	async wait(key, seen = null, options = {}) {
		const { timeout = Infinity, signal } = known(options, "timeout signal")
		const until = now() + timeout
		/** @type {{[name: string]: string}} */
		const headers = seen ? { "If-None-Match": `"${seen.version}"` } : {}
		for (;;) {
			const begun = now()
			/** @type {Record | null} */
			let found = seen
			try {
				const wait = secondsUntil(until)
				const answer = await this.#nodes.ask({ method: "GET", path: pathOf(key), headers, wait, signal })
				if (answer.status !== 304) found = answer.record(key)
			} catch (error) {
				// A proxy may have less patience.
				if (!(error instanceof TableError && error.status === 504)) throw error
			}
			if (!isSame(found, seen) || secondsUntil(until) === 0) return found
			await pauseSince(begun)
		}
	}

	/**
	 * Runs a task while this client has the lock, and returns its result. If another client may have had the
	 * lock before the task ended, you get LockLost.
	 *
	 * If it takes longer than `wait` to get the lock, you get ConditionFailed. If this program dies, the lock
	 * ends after ttl.
	 * @template T
	 * @param {string} key
	 * @param {(lock: Lock) => T | Promise<T>} task
	 * @param {{ttl?: number, wait?: number}} [options]
	 */
	async lock(key, task, options = {}) {
		const { ttl = 30, wait = Infinity } = known(options, "ttl wait")
		const table = new Table() // Another client may have the lock in another cluster.
		table.#nodes = this.#nodes.inOneCluster()
		const lock = new Lock(table, key, ttl)
		await lock.take(now() + wait)
		let result
		try {
			result = await task(lock)
		} catch (error) {
			await lock.leave()
			throw error
		}
		if (await lock.leave()) return result
		throw new LockLost(`${key}: another client may have held the lock before the task ended`)
	}

	// Many keys

	/**
	 * Yields the keys that begin with prefix, in the order of their bytes.
	 *
	 * For pages, give a limit, and the last key of one page as `after` for the next. Keys with the delimiter
	 * behind the prefix come as one text that ends with it, as directories do.
	 * @param {string} [prefix]
	 * @param {{after?: string, delimiter?: string, limit?: number}} [options]
	 */
	async *keys(prefix = "", options = {}) {
		const { limit, ...query } = known(options, "after delimiter limit")
		for await (const line of this.#list(limit, { prefix, ...query })) {
			yield textOf(line, "prefix" in line || "prefix64" in line ? "prefix" : "key")
		}
	}

	/**
	 * Yields the same keys together with what they hold.
	 * @param {string} [prefix]
	 * @param {{after?: string, limit?: number}} [options]
	 */
	async *records(prefix = "", options = {}) {
		const { limit, ...query } = known(options, "after limit")
		for await (const line of this.#list(limit, { prefix, ...query, values: "true" })) yield recordOf(line)
	}

	/**
	 * Returns how many keys begin with prefix. The nodes count them, and send no keys.
	 * @param {string} [prefix]
	 * @returns {Promise<number>}
	 */
	async count(prefix = "") {
		const path = queryOf({ prefix, count: "true" })
		return JSON.parse((await this.#nodes.ask({ method: "GET", path, headers: { Accept: ndjson } })).text)
	}

	/**
	 * @param {number | undefined} limit
	 * @param {{[name: string]: string}} query
	 */
	async *#list(limit = Infinity, query) {
		let path = queryOf({ ...query, limit: String(Math.min(limit, 1000)) })
		for (let left = limit; path;) {
			const page = await this.#nodes.ask({ method: "GET", path, headers: { Accept: ndjson } })
			for (const line of page.text.split("\n").slice(0, -1)) {
				if (left-- <= 0) return
				yield JSON.parse(line)
			}
			const next = /\?(.*)>/.exec(page.headers.get("Link") ?? "")
			path = left > 0 && next ? `/db?${next[1]}` : ""
		}
	}

	/**
	 * Carries out many operations with few requests, and returns their results in order.
	 *
	 * The result is what put, delete or get would return, or the error that it would throw. Some operations
	 * may fail while others do not. Operations of one key take effect in their order.
	 * @param {Iterable<Op>} operations
	 */
	async batch(operations) {
		/** @type {Result[]} */
		const results = []
		/** @type {Map<string, Op>} */
		let part = new Map()
		let size = 0
		/** @type {Set<string>} */
		const unclear = new Set()
		for (const operation of operations) {
			known(operation, "op key value ttl version absent mediaType")
			if (part.has(operation.key) || part.size === 1000 || size > 512 << 10) {
				results.push(...(await this.#batch(part, unclear)))
				part = new Map()
				size = 0
			}
			part.set(operation.key, operation)
			size += operation.value?.length ?? 0
		}
		return results.concat(await this.#batch(part, unclear))
	}

	/**
	 * Carries out operations of different keys. Those that surely had no effect are sent again.
	 * @param {Map<string, Op>} operations
	 * @param {Set<string>} unclear keys with an Unknown write, which may still take effect. So no other may
	 *     follow it.
	 */
	async #batch(operations, unclear) {
		const reason = "not tried: an earlier write of this key may still take effect: read the key first"
		const notTried = new TableError(reason, 424)
		/** @type {Map<string, Result>} */
		const results = new Map([...operations.keys()].map(key => [key, notTried])) // in their order
		const until = now() + this.#nodes.timeout
		for (let rest = [...operations.values()].filter(({ key }) => !unclear.has(key)); rest.length > 0;) {
			const body = bytesOf(rest.map(lineOf).join(""))
			const headers = { "Content-Type": ndjson }
			const batch = await this.#nodes.ask({ method: "POST", path: "/db", headers, body, stream: true })
			const lines = batch.lines()
			let noAnswer = { status: 0, detail: "no response" }
			const again = []
			for (const operation of rest) {
				const line = (await lines.next()).value ?? noAnswer
				if (line.ended) noAnswer = line // Neither this operation nor those behind it were tried.
				const request = { method: operation.op, path: escapeKey(operation.key) }
				const answer = new Answer(request, batch.node, line.status, bytesOf(line.detail ?? ""), batch)
				if (answer.isSuccess) results.set(operation.key, resultOf(operation, line))
				else if (answer.allowsAnother && now() < until) again.push(operation)
				else {
					results.set(operation.key, answer.error)
					if (answer.error instanceof Unknown) unclear.add(operation.key)
				}
			}
			await lines.return()
			rest = again
			if (rest.length > 0) await this.#nodes.leave(batch.node)
		}
		return [...results.values()]
	}

	/**
	 * Yields all keys that begin with prefix, with what they hold: first at once, then after each change.
	 *
	 * It is the same Map each time, so do not change it, and copy it if you want to keep it.
	 * @param {string} [prefix]
	 * @param {{signal?: AbortSignal}} [options]
	 */
	async *follow(prefix = "", options = {}) {
		const { signal } = known(options, "signal")
		const view = new View()
		for (;;) {
			const path = queryOf({ watch: "true", prefix, since: view.resume() })
			const headers = { Accept: ndjson }
			const feed = await this.#nodes.ask({ method: "GET", path, headers, stream: true, signal })
			for await (const event of feed.lines()) {
				if (event === tooLong) throw new TableError(`watch at ${feed.node}: ${event.detail}`)
				if (view.take(event)) yield view.records
			}
			await this.#nodes.leave(feed.node)
		}
	}
}

/**
 * A lock that this client has while a task runs. It is renewed all the while.
 *
 * If this program stands still for longer than ttl, another client gets the lock. So send the token along
 * with what you do under the lock, and let the receiver refuse a token lower than one that it has seen.
 */
export class Lock {
	token = 0
	#table
	#key
	#ttl
	#until = 0 // Before this moment, no other client gets the lock.
	#left = new AbortController() // The task has ended.
	#lost = new AbortController()
	/** @type {ReturnType<typeof setTimeout> | undefined} */
	#alarm

	/**
	 * @param {Table} table
	 * @param {string} key
	 * @param {number} ttl
	 */
	constructor(table, key, ttl) {
		this.#table = table
		this.#key = key
		this.#ttl = ttl
	}

	/** Whether it is sure that no other client has the lock. */
	get held() {
		return now() < this.#until
	}

	/** Aborts when the lock is lost. Pass it to what you do under the lock, such as fetch. */
	get signal() {
		return this.#lost.signal
	}

	/**
	 * Table.lock calls this before the task.
	 * @param {number} until
	 */
	async take(until) {
		// No other client writes this value. So if an answer gets lost, the value shows whose lock it is.
		// (A page has crypto.randomUUID only by https://.)
		const owner = `${environment.HOSTNAME ?? "javascript"} ${Date.now()} ${Math.random()} ${Math.random()}`
		while (!this.held) {
			const begun = now()
			const wait = secondsUntil(until)
			try {
				this.token = await this.#table.put(this.#key, owner, { ttl: this.#ttl, absent: true, wait })
				if (!this.token) throw new Unknown(`${this.#key}: a proxy removes the ETag, which a lock needs as its token`)
				// The node may have waited, or not. So the lock may be nearly over.
				if (now() < begun + this.#ttl / 4) this.#hold(begun)
				else await this.#renew(this.#ttl)
			} catch (error) {
				if (!(error instanceof Unknown || error instanceof ConditionFailed)) throw error
				// The token may have no right to read.
				const found = await this.#table.get(this.#key).catch(() => null)
				if (found?.text === owner) {
					if (!found.version) throw error
					this.token = found.version
					await this.#renew(this.#ttl)
				} else if (wait === 0) {
					throw error
				}
				await pauseSince(begun)
			}
		}
		this.#lost = new AbortController() // An earlier lock may have been lost before the task began.
		void this.#keep()
	}

	/** Table.lock calls this after the task. It returns whether the lock was held all the while. */
	async leave() {
		this.#left.abort()
		clearTimeout(this.#alarm)
		const held = this.held
		this.#until = 0
		try {
			await this.#table.delete(this.#key, { version: this.token })
		} catch (error) {
			return held && !(error instanceof ConditionFailed) // After any other error, the lock ends by itself.
		}
		return held
	}

	/** @param {number} begun when it was taken or renewed */
	#hold(begun) {
		if (this.#left.signal.aborted) return // This is the answer to the last renewal.
		this.#until = begun + this.#ttl
		clearTimeout(this.#alarm)
		this.#alarm = after(this.#until - now(), () => this.#lose())
	}

	#lose() {
		this.#until = 0
		this.#lost.abort(new LockLost(`${this.#key}: another client may hold the lock`))
	}

	/**
	 * Makes the lock last for another ttl, or notes that it is lost.
	 * @param {number} timeout
	 */
	async #renew(timeout) {
		const begun = now()
		try {
			await this.#table.renew(this.#key, this.#ttl, { version: this.token, timeout, signal: this.#left.signal })
			this.#hold(begun)
		} catch (error) {
			if (!(error instanceof ConditionFailed)) throw error
			this.#lose()
		}
	}

	/** Renews the lock until the task ends or the lock is lost. */
	async #keep() {
		const often = Math.min(this.#ttl, day) // The alarm rings after 24 days at the latest.
		let pause = often / 3
		for (;;) {
			await sleep(pause, this.#left.signal)
			if (!this.held) return
			try {
				await this.#renew(this.#until - now())
				pause = often / 3
			} catch {
				pause = often / 20 // There may be time for another attempt.
			}
		}
	}
}

/** All keys with a prefix, as the events of feeds tell them. docs/guides/watch.md has the rules. */
class View {
	/** @type {Map<string, Record>} */
	records = new Map()
	/** @type {Map<string, number>} */
	#partitions = new Map() // of the keys
	/** @type {Set<string>} */
	#doubtful = new Set() // keys that are gone if the feed does not name them before "synced"
	#isTrue = false // No key is doubtful or missing.
	#isNew = true // Something has changed since the last time that it was shown.
	#id = "" // where the next feed goes on

	/**
	 * Returns where the next feed goes on. Without a place, it begins with all keys. With a place, it tells all
	 * changes since then. So keys that the last feed had not sent again are no longer doubtful.
	 */
	resume() {
		this.#doubtful = new Set(this.#id ? [] : this.records.keys())
		return this.#id
	}

	/**
	 * Takes an event, and reports whether there is something new to show.
	 * @param {any} event
	 */
	take(event) {
		if (event.event === "put") {
			const record = recordOf(event)
			this.#isNew ||= this.records.get(record.key)?.version !== record.version
			this.records.set(record.key, record)
			this.#partitions.set(record.key, event.partition)
			this.#doubtful.delete(record.key)
		} else if (event.event === "delete") {
			this.#remove(textOf(event, "key"))
		} else if (event.event === "reset") {
			for (const [key, partition] of this.#partitions) {
				if (event.partition === undefined || event.partition === partition) this.#doubtful.add(key)
			}
			this.#isTrue = false
		} else if (event.event === "synced") {
			this.#doubtful.forEach(key => this.#remove(key))
			this.#doubtful.clear()
			this.#isTrue = true
			this.#id = event.id
		}
		const show = this.#isTrue && this.#isNew
		this.#isNew &&= !show
		return show
	}

	/** @param {string} key */
	#remove(key) {
		this.#isNew = this.records.delete(key) || this.#isNew
		this.#partitions.delete(key)
	}
}

/**
 * @typedef {{
 *     method: string, path: string, headers?: {[name: string]: string}, body?: Uint8Array,
 *     wait?: number, idempotent?: boolean, stream?: boolean, timeout?: number, signal?: AbortSignal,
 *     deletes?: string,
 * }} Request
 * method is a method of HTTP, or the operation of a batch. wait is how long the node may wait before it
 * answers. An idempotent write has the same effect if it is sent twice. With stream, the caller reads the
 * answer line by line. deletes is the path of the key, for a batch of one delete.
 */

/** @typedef {AsyncGenerator<Uint8Array, void, void>} Chunks */

class Answer {
	/**
	 * A status of 0 means that no answer came. Then the body is the reason. The request may have got to the
	 * node if it was sent, and so may an earlier attempt if it was repeated.
	 * @param {Request} request
	 * @param {string} node
	 * @param {number} status
	 * @param {Uint8Array} body
	 * @param {{headers?: Headers, stream?: Chunks, sent?: boolean, repeated?: boolean}} more
	 */
	constructor(request, node, status, body, { headers = new Headers(), stream, sent = true, repeated = false }) {
		this.request = request
		this.node = node
		this.status = status
		this.body = body
		this.headers = headers
		this.stream = stream
		this.sent = sent
		this.repeated = repeated
	}

	get isSuccess() {
		return (this.status >= 200 && this.status < 300) || this.status === 304
	}

	get isRefusal() {
		return this.status >= 300 && this.status < 500 && this.status !== elsewhere
	}

	get hadNoEffect() {
		return !this.sent || this.isRefusal || this.status === 503 || this.status === elsewhere
	}

	/** Whether the request may be sent again after this answer, which is no success. */
	get allowsAnother() {
		return !this.isRefusal && (this.hadNoEffect || mayRepeat(this.request))
	}

	get text() {
		return new TextDecoder().decode(this.body)
	}

	get error() {
		const { method, path, deletes } = this.request
		const status = this.status ? ` (status ${this.status})` : ""
		let reason = this.text.trim().slice(0, 500) // A proxy may have sent a page.
		if (/^-?\d+$/.test(reason)) reason = `the sum would pass its limit, so the counter stays ${reason}`
		const name = deletes ? `delete ${deletes}` : `${method} ${path}`
		const text = `${name.slice(0, 200)} at ${this.node}: ${reason}${status}`
		if (this.status === 412 && (!this.repeated || mayRepeat(this.request))) return new ConditionFailed(text, 412)
		if (this.status === 412 || (!this.hadNoEffect && !isRead(this.request))) {
			return new Unknown(`${text}: it may have taken effect, so read the key before you retry`, this.status)
		}
		return new TableError(text, this.status)
	}

	/** The ID of the cluster, or "*" if the node or a proxy does not tell it. */
	get cluster() {
		return this.headers.get("DHT-Cluster") ?? "*"
	}

	get found() {
		return this.headers.get("DHT-Found") !== "false"
	}

	get version() {
		// Proxies that compress put something around the number, or remove it. No value has the version 0.
		return Number(/\d+/.exec(this.headers.get("ETag") ?? "")?.[0] ?? 0)
	}

	/** @param {string} key */
	record(key) {
		if (!this.found) return null
		const ttl = this.headers.get("DHT-TTL")
		const mediaType = this.headers.get("Content-Type") ?? bytesType
		return new Record(key, this.body, this.version, ttl ? Number(ttl) : undefined, mediaType)
	}

	/** The answer to the line of a batch that has only one. */
	get onlyLine() {
		const { status = 0, found, detail = "" } = JSON.parse(this.text)
		const headers = new Headers(this.headers)
		if (found === false) headers.set("DHT-Found", "false")
		return new Answer(this.request, this.node, found === false ? 200 : status, bytesOf(detail), { headers, repeated: this.repeated })
	}

	/**
	 * Yields the lines of a stream until it ends or breaks.
	 * @returns {AsyncGenerator<any, void, void>}
	 */
	async *lines() {
		const decoder = new TextDecoder()
		let rest = "" // the start of a line
		let size = 0 // its bytes
		for await (const chunk of this.stream ?? []) {
			const end = chunk.indexOf(10) + 1 // of the line; 0 if it goes on
			size += end || chunk.length
			if (size > maxBytes) return yield tooLong
			if (end) size = chunk.length - chunk.lastIndexOf(10) - 1
			const lines = decoder.decode(chunk, { stream: true }).split("\n")
			lines[0] = rest + lines[0]
			rest = lines.pop() ?? ""
			yield* lines.map(line => JSON.parse(line))
		}
	}
}

/**
 * The nodes of a cluster. One is asked until it fails, then the next one.
 *
 * Each request names the cluster. A node that has left this cluster answers 421 and does nothing. Otherwise
 * it would carry the request out alone, and the cluster would never know.
 */
class Nodes {
	#urls
	#token
	#turn = 0 // index of the node that is asked
	#reached = false // A node has answered.
	#cluster // its ID; an answer to "*" tells it
	#mayMove = true // If all nodes are in another cluster, requests go there.
	/** @type {Promise<Answer | undefined> | undefined} */
	#looking // for the cluster

	/**
	 * @param {string[]} addresses
	 * @param {string} token
	 * @param {number} timeout
	 */
	constructor(addresses, token, timeout) {
		const usual = environment.DHT_CA?.trim() ? "https://" : "http://"
		const urls = addresses.map(address => (address.includes("://") ? address : usual + complete(address)))
		// If one address has https://, no node gets the token without TLS.
		const scheme = urls.some(url => url.startsWith("https://")) ? "https://" : "http://"
		this.#urls = [...new Set(urls.map(url => scheme + url.replace(/^https?:\/\/|\/$/g, "")))]
		this.#token = token
		this.timeout = timeout
		// The first one of several nodes may have left. Pages of other sites cannot look whether it is ready.
		this.#cluster = this.#urls.length > 1 && !globalThis.location ? "" : "*"
	}

	/** Returns the same nodes for requests that must all be carried out in the same cluster. */
	inOneCluster() {
		const nodes = new Nodes(this.#urls, this.#token, this.timeout)
		nodes.#turn = this.#turn
		nodes.#cluster = this.#cluster
		nodes.#mayMove = false
		return nodes
	}

	/**
	 * Sends a request to one node after another until one of them has carried it out or refused it.
	 * @param {Request} request
	 */
	async ask(request) {
		const { wait = 0, timeout = this.timeout } = request
		const until = now() + timeout + wait
		/** @type {Map<string, string>} */
		const others = new Map() // nodes that are in other clusters
		for (let attempts = 1, repeated = false; ; attempts++) {
			let answer
			if (!this.#cluster) answer = await (this.#looking ??= this.#findCluster().finally(() => (this.#looking = undefined)))
			if (!answer || isRead(request)) { // Any node may have the value, also if none is ready.
				answer = await this.#attempt(this.#urls[this.#turn], request, until, repeated)
			}
			repeated ||= answer.sent
			this.#reached ||= answer.status > 0
			if (answer.isSuccess) {
				if (this.#cluster === "*") this.#cluster = answer.cluster
				return answer
			}
			if (answer.status === elsewhere) this.#follow(others.set(answer.node, answer.cluster))
			if (answer.isRefusal) throw answer.error
			const askedAll = attempts % this.#urls.length === 0
			const areWrong = askedAll && !this.#reached // the addresses
			const isLast = areWrong || now() > until || !answer.allowsAnother
			await this.leave(answer.node, askedAll && !isLast)
			if (isLast) throw answer.error
		}
	}

	/**
	 * Makes the next request go to the next node, unless another request has done so.
	 * @param {string} node
	 */
	async leave(node, pause = true) {
		if (this.#urls[this.#turn] === node) this.#turn = (this.#turn + 1) % this.#urls.length
		if (pause) await sleep(0.1 + Math.random() / 5) // Clients that lose a node together come back one by one.
	}

	/**
	 * Learns the cluster from a node that is ready. If none is, the answer of one says why. A node that has left
	 * its cluster is not ready.
	 */
	async #findCluster() {
		const clusters = new Set()
		let answer
		for (const _ of this.#urls) {
			answer = await this.#attempt(this.#urls[this.#turn], { method: "GET", path: "/readyz" }, now() + 1, false)
			if (answer.isSuccess || answer.isRefusal) { // A proxy may refuse this path.
				this.#cluster = answer.cluster
				return
			}
			clusters.add(answer.status ? answer.cluster : "")
			await this.leave(answer.node, false)
		}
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
		if (others.size < this.#urls.length) return
		const clusters = new Set(others.values())
		if (clusters.size > 1 || !this.#mayMove) {
			const reason = "no given node is in the cluster of your earlier requests: give other addresses"
			throw new TableError(reason, elsewhere)
		}
		this.#cluster = [...clusters][0]
	}

	/**
	 * Sends a request to one node.
	 * @param {string} node
	 * @param {Request} request
	 * @param {number} until when the last attempt has to end
	 * @param {boolean} repeated
	 */
	async #attempt(node, request, until, repeated) {
		const { method, path, headers = {}, body, wait = 0, timeout = this.timeout, signal } = request
		// If a node hangs, there must be time for the others.
		const patience = Math.max(0.1, Math.min(until - now(), wait + timeout / (mayRepeat(request) ? 4 : 1)))
		const sent = new Headers(headers)
		sent.set("Prefer", "handling=lenient") // A missing key is no error.
		if (wait > 0) sent.append("Prefer", `wait=${Math.ceil(Math.min(wait, 3600))}`)
		// A compressed answer does not say how long it is, and then Node may not notice that its end is missing.
		sent.set("Accept-Encoding", "identity")
		if (this.#cluster) sent.set("DHT-Cluster", this.#cluster)
		if (this.#token) sent.set("Authorization", `Bearer ${this.#token}`)
		const control = new AbortController()
		signal?.throwIfAborted()
		signal?.addEventListener("abort", () => control.abort(signal.reason), { signal: control.signal })
		try {
			const response = await within(patience, control, fetch(node + path, {
				method, headers: sent, body: /** @type {BodyInit | undefined} */ (body), signal: control.signal,
				cache: "no-store", redirect: "manual", // A page to log in is no success.
			}))
			const status = response.type === "opaqueredirect" ? 303 : response.status
			const kind = response.headers.get("Content-Type") ?? ""
			const isBusy = kind.startsWith("text/plain") && response.headers.has("Retry-After")
			const isOfNode = isBusy || kind.startsWith(ndjson) || response.headers.has("DHT-Served-By") || path === "/readyz"
			// Some proxies answer 503 if a node breaks the connection, which may be after a write.
			const isClear = response.ok || status === 304 || status === 503
			if (isClear && !isOfNode) {
				throw new Error("the response is from a proxy, not from a node") // such as a page to log in
			}
			const more = { headers: response.headers, repeated }
			if (request.stream && response.ok) {
				const stream = untilBroken(chunksOf(response, control, silence), signal)
				return new Answer(request, node, status, nothing, { ...more, stream })
			}
			const chunks = []
			let size = 0
			for await (const chunk of chunksOf(response, control, patience)) {
				if ((size += chunk.length) > maxBytes) throw new Error(tooLong.detail)
				chunks.push(chunk)
			}
			const answer = new Answer(request, node, status, new Uint8Array(await new Blob(chunks).arrayBuffer()), more)
			return request.deletes && response.ok ? answer.onlyLine : answer
		} catch (error) {
			control.abort()
			signal?.throwIfAborted()
			const cause = /** @type {any} */ (error).cause ?? error
			const reason = bytesOf(`no response: ${cause.message || cause.code || cause}`)
			return new Answer(request, node, 0, reason, { sent: !isOfConnecting(cause), repeated })
		}
	}
}

const longestWait = 50 // seconds; many proxies end a request after 60
const elsewhere = 421 // status of a node that is in another cluster, and has done nothing
const silence = 45 // seconds that a feed may be silent; a node sends a line every 15
const maxBytes = 193 << 20 // of a line or a whole body; no node sends more
// Takes the place of a longer line, and of all after it.
const tooLong = { status: 0, ended: true, detail: `the response is longer than the limit of ${maxBytes >> 20} MiB` }
const ndjson = "application/x-ndjson"
const bytesType = "application/octet-stream"
const nothing = new Uint8Array()

/** @type {{[name: string]: string | undefined}} */
const environment = /** @type {any} */ (globalThis).process?.env ?? {} // of Node

/** @param {{method: string}} request */
const isRead = request => request.method === "GET" || request.method === "get"

/**
 * Reports whether a request may be sent again although it may have taken effect.
 * @param {Request} request
 */
const mayRepeat = request => isRead(request) || request.idempotent === true

/**
 * Reports whether a request has failed before it was sent. Browsers do not tell.
 * @param {any} error
 */
function isOfConnecting(error) {
	const { syscall, code } = error.errors?.[0] ?? error // Node tries several addresses of a name.
	return syscall === "connect" || syscall === "getaddrinfo" || /CERT|CONNECT_TIMEOUT/.test(code)
}

/**
 * Waits for a promise, and aborts what it stands for after some seconds.
 * @template T
 * @param {number} seconds
 * @param {AbortController} control
 * @param {Promise<T>} promise
 */
async function within(seconds, control, promise) {
	const timer = after(seconds, () => control.abort(new Error(`timed out after ${seconds.toFixed(1)} s`)))
	try {
		return await promise
	} finally {
		clearTimeout(timer)
	}
}

/**
 * Yields the chunks of a stream. If the connection breaks, the stream ends.
 * @param {Chunks} chunks
 * @param {AbortSignal} [signal]
 */
async function* untilBroken(chunks, signal) {
	try {
		yield* chunks
	} catch {
		signal?.throwIfAborted()
	}
}

/**
 * Yields a body as it comes.
 * @param {Response} response
 * @param {AbortController} control
 * @param {number} patience
 */
async function* chunksOf(response, control, patience) {
	const reader = response.body?.getReader()
	try {
		for (;;) {
			const { done, value } = (await (reader && within(patience, control, reader.read()))) ?? { done: true }
			if (done || !value) return
			yield value
		}
	} finally {
		control.abort()
	}
}

const day = 24 * 3600

/**
 * Calls back after some seconds, or after 24 days. setTimeout would take a longer time for none.
 * @param {number} seconds
 * @param {() => void} callBack
 */
const after = (seconds, callBack) => setTimeout(callBack, Math.min(seconds, 24 * day) * 1000)

/** Returns a time in seconds that no clock can move. */
const now = () => performance.now() / 1000

/**
 * Returns how long one request may wait.
 * @param {number} moment
 */
const secondsUntil = moment => Math.max(0, Math.min(longestWait, Math.ceil(moment - now())))

/**
 * Waits for some seconds, or until the signal aborts.
 * @param {number} seconds
 * @param {AbortSignal} [signal]
 */
function sleep(seconds, signal) {
	return /** @type {Promise<void>} */ (new Promise(resolve => {
		const end = () => {
			clearTimeout(timer)
			signal?.removeEventListener("abort", end) // A lock sleeps often, with the same signal.
			resolve()
		}
		const timer = after(signal?.aborted ? 0 : seconds, end)
		signal?.addEventListener("abort", end)
	}))
}

/**
 * Keeps a loop from spinning if a proxy answers at once instead of letting the request wait.
 * @param {number} begun
 */
const pauseSince = begun => sleep(Math.max(0, begun + 0.2 - now()))

/**
 * Returns host:port for an address that may have only one of them.
 * @param {string} address
 */
function complete(address) {
	if (address.includes(":")) return address
	return /^\d+$/.test(address) ? `localhost:${address}` : `${address}:9876`
}

/**
 * Reports whether two records of a key are the same. If a proxy has removed their versions, the values tell.
 * @param {Record | null} a
 * @param {Record | null} b
 */
const isSame = (a, b) => a?.version === b?.version && (a?.version !== 0 || String(a.bytes) === String(b?.bytes))

/**
 * Returns the options of a call. It refuses what is none, because a value with a mistyped ttl would stay for
 * ever.
 * @template {object} T
 * @param {T} options
 * @param {string} names
 */
function known(options, names) {
	const unknown = Object(options) === options ? Object.keys(options).find(name => !names.split(" ").includes(name)) : options
	if (unknown === undefined) return options
	throw new TypeError(`${unknown} is not an option: give an object with any of ${names.replaceAll(" ", ", ")}`)
}

/** @param {string | Uint8Array} value */
const bytesOf = value => {
	if (typeof value === "string") return new TextEncoder().encode(value)
	if (value instanceof Uint8Array) return value
	throw new TypeError("a value is a string or a Uint8Array: use JSON.stringify for anything else")
}

/**
 * Percent-encodes a key.
 * @param {string} key
 */
function escapeKey(key) {
	return key.replace(/[\udc80-\udcff]|[^\udc80-\udcff]+/gu, text => {
		const byte = text.charCodeAt(0) - 0xdc00
		return byte >= 0x80 && byte <= 0xff ? "%" + byte.toString(16) : encodeURIComponent(text)
	})
}

/** @param {string} key */
function pathOf(key) {
	if (key === "." || key === "..") throw new TypeError(`fetch cannot ask for the key ${key}: use a batch`)
	// Some proxies refuse %2F. But without it, a path is shortened if a part is empty, "." or "..".
	const isOdd = /(^|\/)(\.{0,2}\/|\.{1,2}$)/.test(key)
	return "/db/" + (isOdd ? escapeKey(key) : key.split("/").map(escapeKey).join("/"))
}

/** @param {{[name: string]: string | undefined}} parameters */
const queryOf = parameters =>
	"/db?" + Object.entries(parameters).flatMap(([name, text]) => (text ? `${name}=${escapeKey(text)}` : [])).join("&")

/**
 * @param {number} [version]
 * @param {boolean} [absent]
 * @returns {{[name: string]: string}}
 */
const conditionOf = (version, absent) => ({
	...(version !== undefined && { "If-Match": `"${version}"` }),
	...(absent && { "If-None-Match": "*" }),
})

/** @param {string} base64 */
const bytesOfBase64 = base64 => Uint8Array.from(atob(base64), character => character.charCodeAt(0))

/** @param {Uint8Array} bytes */
function base64Of(bytes) {
	let text = ""
	for (const byte of bytes) text += String.fromCharCode(byte)
	return btoa(text)
}

/**
 * Returns a key from a line of JSON. What is not UTF-8 is in base64 there.
 * @param {any} line
 * @param {string} name
 * @returns {string}
 */
function textOf(line, name) {
	if (name in line) return line[name]
	const utf8 = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
	return atob(line[name + "64"]).replace(utf8, character => {
		const bytes = [...character].map(byte => byte.charCodeAt(0))
		try {
			return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(Uint8Array.from(bytes))
		} catch {
			return String.fromCharCode(...bytes.map(byte => 0xdc00 + byte))
		}
	})
}

/** @param {any} line */
function recordOf(line) {
	const value = "value" in line ? bytesOf(line.value) : bytesOfBase64(line.value64)
	return new Record(textOf(line, "key"), value, Number(line.etag), line.ttl, line.type ?? bytesType)
}

/**
 * Returns the line of a batch for an operation.
 * @param {Op} operation
 */
function lineOf({ op, key, value = "", ttl, version, absent, mediaType }) {
	const bytes = escapeKey(key).replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)))
	return JSON.stringify({
		op,
		key64: btoa(bytes),
		...(op === "put" && { value64: base64Of(bytesOf(value)) }),
		...(ttl !== undefined && { ttl: Math.ceil(ttl) || -1 }), // 0 would never expire. -1 is refused.
		...(mediaType && { type: mediaType }),
		...(version !== undefined && { "if-match": String(version) }),
		...(absent && { "if-none-match": "*" }),
	}) + "\n"
}

/**
 * Returns the result of an operation that a batch has carried out.
 * @param {Op} operation
 * @param {any} line
 */
function resultOf({ op, key }, line) {
	const found = line.found !== false
	if (op === "get") return found ? recordOf({ ...line, key }) : null
	return op === "put" ? Number(line.etag) : found
}
