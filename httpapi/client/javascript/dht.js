/**
 * The JavaScript client of PipelineDHT. It is one file, a module for browsers, Bun, Deno, and Node 18 and later,
 * and needs no other package. For Node, name the file dht.mjs if your package is not of the type "module".
 * The package has a faster entry for Node, "pipelinedht/node".
 *
 *     import { Table } from "./dht.js"
 *
 *     const table = new Table(["a:9876", "b:9876"])    // nodes of one cluster: one is enough, more are safer
 *     await table.put("users/7", "Ada")
 *     await table.add("hits")
 *     console.log((await table.get("users/7"))?.text)
 *     await table.lock("nightly", async lock => { ... })
 *     for await (const flags of table.follow("flags/")) { ... }      // a Map that stays up to date
 *
 * It guarantees:
 *
 *  1. If a node fails, falls silent or is sick, the client fails over to another one that you named. A node that has
 *     left the cluster is skipped.
 *  2. Reads, waits, listings and watches are retried. They fail after a minute without success (timeout).
 *     A watch that has begun also outlasts a lost quorum.
 *  3. No write takes effect twice. Transactions, adds and conditional writes have an idempotency key, so they are
 *     retried for a minute (from feature level 5). Other writes are retried only if they certainly had no effect.
 *     After Unknown, read the key before you retry. After any other TableError, nothing took effect.
 *  4. A condition and its write are atomic. If the condition does not hold, you get ConditionFailed.
 *  5. A listing has each key that exists throughout exactly once. It is complete if it ends without an error.
 *  6. While a lock is held, nobody else has it. Its token is higher than that of any earlier holder.
 *  7. The Map of follow() has all keys, each with its latest value, also after a node has failed.
 *
 * In a page there is one exception, for writes without an idempotency key: if a connection breaks, the browser may resend them.
 * Without a condition, the write may then take effect twice. With a condition it takes effect once at most,
 * but you may get ConditionFailed although it did. Deno does the same if such a write has no body: a renewal, or an add
 * below feature level 5.
 *
 * Every method takes the option `signal`. When it aborts, the call throws its reason. An aborted write may have
 * taken effect. If the node had not responded, the next call goes to another one.
 *
 * Keys are strings. A byte in a key that is not UTF-8 is a character from U+DC80 to U+DCFF.
 *
 * @module
 */

/** A request failed. Nothing took effect, unless this is an Unknown. */
export class TableError extends Error {
	/**
	 * @param {string} message
	 * @param {number} status of HTTP; 0 if no answer came
	 * @param {string} code the node's stable name for the error, such as "no_space"; empty if it sent none
	 */
	constructor(message, status = 0, code = "") {
		super(message)
		this.name = new.target.name
		this.status = status
		this.code = code
	}
}

/** A write may have taken effect, or may still do so. Read the key before you try again. */
export class Unknown extends TableError {}

/** The condition of a write did not hold. Nothing took effect. */
export class ConditionFailed extends TableError {
	/**
	 * After an add: seconds until the counter expires, if the node sends them.
	 * @type {number | undefined}
	 */
	ttl
}

/** A condition or bound in a transaction did not hold. Nothing took effect. */
export class CheckFailed extends ConditionFailed {
	/** The position of the operation, from 1. */
	line = 0
	key = ""
	/**
	 * The version that the key has; undefined if it has no value.
	 * @type {number | undefined}
	 */
	version
}

// A minifier renames classes, and errors take their names from them.
for (const [value, type] of Object.entries({ TableError, Unknown, ConditionFailed, CheckFailed })) {
	Object.defineProperty(type, "name", { value })
}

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

	/** The value as text. As with Response.text(), a byte-order mark at its start is left out. */
	get text() {
		return new TextDecoder().decode(this.bytes)
	}
}

/**
 * Seconds, or a text with units, such as "500ms", "30s", "1h30m" or "7d".
 * @typedef {number | string} Duration
 */

/**
 * @typedef {object} PutOptions
 * @property {Duration} [ttl] The value is deleted after this time; with "keep", when the one before it would
 *     have been.
 * @property {number} [version] Write only if the key has this version.
 * @property {boolean} [absent] Write only if the key has no value.
 * @property {Duration} [wait] How long to wait until the key is absent.
 * @property {string} [mediaType]
 * @property {string} [idempotencyKey] With the same one, any process can repeat the write for 5 minutes.
 * @property {AbortSignal} [signal]
 */

/**
 * @typedef {object} AddOptions
 * @property {number | bigint} [min] If the sum would be lower, you get ConditionFailed, and nothing changes.
 * @property {number | bigint} [max] The same, if it would be higher.
 * @property {Duration} [ttl] Counts only if the key has no value yet.
 * @property {string} [idempotencyKey] As for put.
 * @property {AbortSignal} [signal]
 */

/**
 * An operation for Table.batch or Table.atomic, with the arguments of put, add, delete or get.
 * @typedef {object} Op
 * @property {"put" | "add" | "delete" | "get" | "check"} op A check only tests its condition, in a transaction.
 * @property {string} key
 * @property {string | Uint8Array} [value]
 * @property {Duration} [ttl] It is rounded up to whole seconds.
 * @property {number} [version]
 * @property {boolean} [absent]
 * @property {string} [mediaType]
 * @property {number | bigint} [by]
 * @property {number | bigint} [min]
 * @property {number | bigint} [max]
 */

/**
 * What Table.watch yields.
 * @typedef {object} WatchEvent
 * @property {"put" | "delete" | "reset" | "synced"} kind
 * @property {string} key of a put or delete
 * @property {Record} [record] of a put
 * @property {number} [partition] of the key, or of a reset, where undefined means all
 * @property {string} id of "synced": where a later watch can resume
 */

/** @typedef {Record | number | bigint | boolean | null | TableError} Result */

/**
 * What the function of Table.update returns: new values by key, of which null deletes the key, or operations.
 * undefined is refused. The type has it because TypeScript infers it for a key that only some branches return.
 * @typedef {{[key: string]: string | Uint8Array | null | undefined} | Map<string, string | Uint8Array | null> | Op[]} Changes
 */

/** The table of a cluster. */
export class Table {
	#nodes
	#retryAllWrites

	/**
	 * Each node is host:port, https://host:port or a URL. Without any, it is the server that a page came from,
	 * and elsewhere DHT_ADDR, or else localhost:9876. DHT_TOKEN is used if you give no token. If a private CA
	 * signs the nodes' certificates, start Node with NODE_EXTRA_CA_CERTS=ca.pem. With DHT_CA, host:port stands
	 * for https://host:port.
	 *
	 * retryAllWrites gives an idempotency key to puts and deletes without a condition, too. The cluster stores a
	 * receipt for each for some minutes, so they cost more.
	 * @param {string | URL | Iterable<string | URL>} [nodes]
	 * @param {{token?: string, timeout?: Duration, retryAllWrites?: boolean}} [options]
	 */
	constructor(nodes = [], options = {}) {
		const { token = tokenOf(environment.DHT_TOKEN), timeout = 60, retryAllWrites = false } = checked(rules.table, options)
		this.#retryAllWrites = retryAllWrites
		const send = Reflect.get(new.target, Symbol.for("pipelinedht.transport")) ?? sendByFetch // node.js has another
		this.#nodes = new Nodes(new Balancer(urlsOf(nodes), send), token, timeout)
	}

	// One key

	/**
	 * Returns what a key holds, or null if it has no value.
	 * @param {string} key
	 * @param {{signal?: AbortSignal}} [options]
	 * @returns {Promise<Record | null>}
	 */
	async get(key, options = {}) {
		const signal = signalOnly("get", options)
		return (await this.#nodes.ask({ method: "GET", path: pathOf(key), signal })).record(key)
	}

	/**
	 * Sets the value of a key, and returns its version. A string is stored as UTF-8.
	 * @param {string} key
	 * @param {string | Uint8Array} value
	 * @param {PutOptions} [options]
	 * @returns {Promise<number>}
	 */
	async put(key, value, options = {}) {
		const { ttl, version, absent, wait = 0, mediaType, idempotencyKey, signal } = checked(rules.put, options)
		if (idempotencyKey && wait) throw new TypeError("a write that waits cannot have an idempotencyKey")

		const headers = conditionOf(version, absent)
		if (ttl !== undefined) headers["DHT-TTL"] = String(ttl)
		if (mediaType) headers["Content-Type"] = latin1Of(bytesOf(mediaType)) // so that fetch sends UTF-8
		const body = value instanceof Uint8Array ? new Uint8Array(value) : bytesOf(value) // The caller may reuse its buffer.
		// POST does the same as PUT here, but proxies do not send it a second time.
		const request = { method: "POST", path: pathOf(key), headers, body, idempotencyKey, signal }

		const until = now() + wait
		for (;;) {
			const begun = now()
			try {
				const attempt = { ...request, wait: secondsUntil(until, longestFetch) }
				if (this.#nodes.isOfLock) return (await this.#nodes.askForLock(attempt, key)).version
				const isRetried = absent || version !== undefined || idempotencyKey || this.#retryAllWrites
				return (await (isRetried ? this.#nodes.askIdempotent(attempt, key) : this.#nodes.ask(attempt))).version
			} catch (error) {
				// The request was shorter than the wait if that is long, or if a page is short of connections.
				const waits = absent && version === undefined && now() < until
				if (!(error instanceof ConditionFailed && waits)) throw error
			}
			await pauseSince(begun, signal)
		}
	}

	/**
	 * Adds to the number that a key has, and returns the sum. A key without a value counts as 0.
	 *
	 * A sum beyond Number.MAX_SAFE_INTEGER comes as a bigint. If a counter can get so large, pass a bigint,
	 * and the type of the result says so.
	 * @template {number | bigint} [N=number]
	 * @param {string} key
	 * @param {N} [by] 1 by default
	 * @param {AddOptions} [options]
	 * @returns {Promise<N extends bigint ? number | bigint : number>}
	 */
	async add(key, by = undefined, options = {}) {
		return /** @type {any} */ ((await this.increment(key, by, options)).sum)
	}

	/**
	 * Does the same as add, and returns the counter's version and the seconds until it expires, too. ttl is undefined
	 * if it does not expire, and below feature level 5.
	 * @template {number | bigint} [N=number]
	 * @param {string} key
	 * @param {N} [by]
	 * @param {AddOptions} [options]
	 * @returns {Promise<{sum: N extends bigint ? number | bigint : number, version: number, ttl: number | undefined}>}
	 */
	async increment(key, by = undefined, options = {}) {
		const { min, max, ttl, idempotencyKey, signal } = checked(rules.add, options)
		const query = queryOf({ add: by === undefined ? "1" : integerOf(by, "by"), min, max, ttl: ttl?.toString() })
		const request = { method: "POST", path: pathOf(key) + query, idempotencyKey, signal }
		const answer = await this.#nodes.askIdempotent(request, key)
		return { sum: /** @type {any} */ (sumOf(answer.text)), version: answer.version, ttl: answer.ttl }
	}

	/**
	 * Deletes a key, if it has this version, and returns whether it had a value.
	 * @param {string} key
	 * @param {{version?: number, idempotencyKey?: string, signal?: AbortSignal}} [options]
	 * @returns {Promise<boolean>}
	 */
	async delete(key, options = {}) {
		const { version, idempotencyKey, signal } = checked(rules.delete, options)

		// A batch of one line is a POST. Proxies may send a DELETE twice, and undo another client's write.
		const body = bytesOf(lineOf({ op: "delete", key, version }))
		const batch = { method: "POST", path: "/db", headers: { "Content-Type": ndjson }, body, deletes: `/db/${escapeKey(key)}`, signal }
		const plain = () => ({ method: "DELETE", path: pathOf(key), headers: conditionOf(version), signal })
		if (idempotencyKey) return (await this.#nodes.askIdempotent({ ...plain(), idempotencyKey }, key)).found

		const isRetried = (version !== undefined || this.#retryAllWrites) && key !== "." && key !== ".."
		if (isRetried) await this.#nodes.awaitCluster(signal)
		const isIdempotent = isRetried && hasIdempotency(await this.#nodes.level(key, signal)) // A batch cannot be.
		try {
			return (await (isIdempotent ? this.#nodes.askIdempotent(plain(), key) : this.#nodes.ask(batch))).found
		} catch (error) {
			const status = error instanceof TableError && !(error instanceof Unknown) ? error.status : 0
			if (Math.floor(status / 100) !== 3 && ![403, 404, 405].includes(status)) throw error
		}

		// The node has no batches, or a proxy passes on only some paths or methods.
		return (await this.#nodes.ask(isIdempotent ? batch : plain())).found
	}

	/**
	 * Gives a value a new time to live, or "none". The key must have a value, and this version of it.
	 * @param {string} key
	 * @param {Duration} ttl
	 * @param {{version?: number, timeout?: Duration, signal?: AbortSignal}} [options]
	 * @returns {Promise<void>}
	 */
	async renew(key, ttl, options = {}) {
		const { version, timeout, signal } = checked(rules.renew, options)
		const headers = { "If-Match": version ?? "*", "DHT-TTL": ttl === "none" ? ttl : String(secondsOf(ttl, "ttl")) }
		const request = { method: "PATCH", path: pathOf(key), headers, idempotent: version !== undefined, timeout, signal }

		if (request.idempotent && !this.#nodes.isOfLock) await this.#nodes.askOnce(request, newIdempotencyKey())
		else await this.#nodes.ask(request)
	}

	/**
	 * Waits until a key is not as you have seen it, and returns what it holds then. null stands for a key
	 * without a value. If nothing changes before the timeout, you get seen again.
	 * @param {string} key
	 * @param {Record | null} [seen]
	 * @param {{timeout?: Duration, signal?: AbortSignal}} [options]
	 * @returns {Promise<Record | null>}
	 */
	async wait(key, seen = null, options = {}) {
		const { timeout = Infinity, signal } = checked(rules.wait, options)
		const until = now() + timeout
		/** @type {{[name: string]: string}} */
		const headers = seen ? { "If-None-Match": versionSeen(seen) } : {}

		for (;;) {
			const begun = now()
			/** @type {Record | null} */
			let found = seen
			try {
				const wait = secondsUntil(until)
				const answer = await this.#nodes.ask({ method: "GET", path: pathOf(key), headers, wait, signal })
				if (answer.status !== 304) found = answer.record(key)
			} catch (error) {
				// A proxy may have a shorter timeout.
				if (!(error instanceof TableError && error.status === 504)) throw error
			}

			if (!isSame(found, seen) || secondsUntil(until) === 0) return found
			await pauseSince(begun, signal)
		}
	}

	/**
	 * Runs a task while this client has the lock, and returns its result. If another client may have had the
	 * lock before the task ended, you get LockLost.
	 *
	 * If it takes longer than `wait` to get the lock, you get ConditionFailed. If this program dies, the lock
	 * expires after ttl. The signal ends only the wait for the lock.
	 * @template T
	 * @param {string} key
	 * @param {(lock: Lock) => T | Promise<T>} task
	 * @param {{ttl?: Duration, wait?: Duration, signal?: AbortSignal}} [options]
	 * @returns {Promise<T>}
	 */
	async lock(key, task, options = {}) {
		const { ttl = 30, wait = Infinity, signal } = checked(rules.lock, options)
		if (typeof task !== "function") throw new TypeError("a lock needs a task: lock(key, async lock => { ... }, options)")

		const table = new Table("localhost", { token: "" }) // Another client may have the lock in another cluster.
		table.#nodes = this.#nodes.forLock()
		nodesOfLocks.set(table, table.#nodes)
		const lock = new Lock(table, key, ttl)
		await lock.take(now() + wait, signal)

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
	 * `after` and `before` are the exclusive lower and upper bounds, also in reverse. For pages, give a limit, and the
	 * last key of one page as `after` for the next, or in reverse as `before`. Keys with the delimiter behind the prefix
	 * come as one text that ends with it, as directories do.
	 * @param {string} [prefix]
	 * @param {{after?: string, before?: string, reverse?: boolean, delimiter?: string, limit?: number, signal?: AbortSignal}} [options]
	 * @returns {AsyncGenerator<string, void, void>}
	 */
	async *keys(prefix = "", options = {}) {
		const { limit, signal, ...query } = checked(rules.keys, options)
		for await (const line of this.#list({ prefix: prefixOf(prefix), ...query }, limit, signal)) {
			yield textOf(line, "prefix" in line || "prefix64" in line ? "prefix" : "key")
		}
	}

	/**
	 * Yields the same keys together with what they hold.
	 * @param {string} [prefix]
	 * @param {{after?: string, before?: string, reverse?: boolean, limit?: number, signal?: AbortSignal}} [options]
	 * @returns {AsyncGenerator<Record, void, void>}
	 */
	async *records(prefix = "", options = {}) {
		const { limit, signal, ...query } = checked(rules.records, options)
		for await (const line of this.#list({ prefix: prefixOf(prefix), ...query, values: "true" }, limit, signal)) yield recordOf(line)
	}

	/**
	 * Returns how many keys begin with prefix. The nodes count them, and send no keys.
	 * @param {string} [prefix]
	 * @param {{signal?: AbortSignal}} [options]
	 * @returns {Promise<number>}
	 */
	async count(prefix = "", options = {}) {
		const signal = signalOnly("count", options, ["after", "delimiter"])
		const path = "/db" + queryOf({ prefix: prefixOf(prefix), count: "true" })
		return JSON.parse((await this.#nodes.ask({ method: "GET", path, headers: { Accept: ndjson }, signal })).text)
	}

	/**
	 * @param {{[name: string]: string | undefined}} query
	 * @param {number} [limit]
	 * @param {AbortSignal} [signal]
	 */
	async *#list(query, limit = Infinity, signal) {
		let left = limit
		for (let path = left && "/db" + queryOf({ ...query, limit: String(Math.min(left, 1000)) }); path;) {
			const page = await this.#nodes.ask({ method: "GET", path, headers: { Accept: ndjson }, signal })
			for (const line of page.text.split("\n").slice(0, -1)) {
				if (left-- <= 0) return
				signal?.throwIfAborted()
				yield JSON.parse(line)
			}
			const next = /\?(.*)>/.exec(page.headers.get("Link") ?? "")
			path = left > 0 && next ? `/db?${next[1]}` : ""
		}
	}

	/**
	 * Runs many operations with few requests, and returns their results in order.
	 *
	 * The result is what put, add, delete or get would return, or the error that it would throw. Some operations
	 * may fail while others do not. Operations of one key take effect in their order. Each operation has its own ttl and
	 * condition. A batch cannot have an idempotency key: atomic can.
	 * @param {Iterable<Op>} operations
	 * @param {{signal?: AbortSignal}} [options]
	 * @returns {Promise<Result[]>}
	 */
	async batch(operations, options = {}) {
		/** @param {Op} given */
		const check = given => batchOperationOf(given, options)
		if (Array.isArray(operations)) operations.forEach(check) // throws before anything is sent

		const batch = new Batch(this, this.#nodes, signalOnly("batch", options))
		for (const given of operations) {
			let operation
			try {
				operation = check(given)
			} catch (error) {
				batch.refuse(error)
				continue
			}
			await batch.append(operation)
		}

		await batch.flush()
		return batch.results
	}

	/**
	 * Runs up to 128 operations on distinct keys as a transaction: all take effect, or none.
	 *
	 * It returns their results as batch does, and true for a check. If a condition or bound does not hold, you get
	 * CheckFailed.
	 * @param {Iterable<Op>} operations
	 * @param {{idempotencyKey?: string, signal?: AbortSignal}} [options]
	 * @returns {Promise<Exclude<Result, TableError>[]>}
	 */
	async atomic(operations, options = {}) {
		const { idempotencyKey, signal } = checked(rules.atomic, options)
		const all = [...operations].map(operationOf)
		if (all.length === 0) return []

		try {
			const request = { ...linesRequest(atomicPath, all, signal), idempotencyKey }
			const { lines } = await this.#nodes.askIdempotent(request, all[0].key)
			return all.map((operation, i) => resultOf(operation, lines[i]))
		} catch (error) {
			const mayBeTooOld = error instanceof TableError && error.status === 400 && !error.code
			if (mayBeTooOld && isTooLow(await this.#nodes.level(all[0].key, signal))) {
				error.message += `: a transaction ${needsUpgrade}`
			}
			throw error
		}
	}

	/**
	 * Reads keys, calls change, and writes what it returns, provided that none of the keys has changed.
	 *
	 * change gets a Map with a Record or null for each key. It returns an object or Map of new values, in which null
	 * deletes a key, or an array of operations as for atomic. A put replaces the media type and the ttl. To leave the
	 * expiry as it is, return an operation with the ttl "keep".
	 *
	 * After a conflict it all begins again, so change should have no side effects. When the table's timeout is over,
	 * you get CheckFailed. change may see values of different moments, so its error is thrown only if all of them were
	 * current together.
	 * @param {Iterable<string>} keys
	 * @param {(records: Map<string, Record | null>) => Changes | Promise<Changes>} change
	 * @param {{signal?: AbortSignal}} [options]
	 * @returns {Promise<void>}
	 */
	async update(keys, change, options = {}) {
		const { signal } = checked(rules.abortable, options)
		if (typeof keys === "string" || typeof change !== "function") {
			throw new TypeError("an update needs an array of keys and a function: update([key], records => ({ [key]: value }))")
		}
		const update = new Update(this, this.#nodes, [...keys].map(keyOf), signal)
		const until = now() + this.#nodes.timeout
		for (let backoff = 0.004, conflict; (conflict = await update.attempt(change)); backoff = Math.min(2 * backoff, 0.25)) {
			if (now() > until) throw conflict
			await sleep(Math.random() * backoff, signal)
		}
	}

	/**
	 * Yields all keys that begin with prefix, with what they hold: first at once, then after changes.
	 *
	 * Each turn has all changes that have arrived, so a slow loop skips states and does not fall behind. It is
	 * the same Map each time: do not change it, and copy it if you want to keep it.
	 *
	 * If the cluster loses its quorum, the watch waits for it, and calls onWait once with what the node has said.
	 * @param {string} [prefix]
	 * @param {{onWait?: (error: TableError) => void, signal?: AbortSignal}} [options]
	 * @returns {AsyncGenerator<Map<string, Record>, never, void>}
	 */
	async *follow(prefix = "", options = {}) {
		const { onWait, signal } = checked(rules.follow, options)
		const watch = new Watch(new Feed(this.#nodes, prefixOf(prefix), "", onWait, signal))
		try {
			for (;;) yield await watch.nextState()
		} finally {
			watch.close()
		}
	}

	/**
	 * Yields a "put" for each key that begins with prefix, then "synced", and then the changes.
	 *
	 * since is the id of a "synced" to resume from, or "now". A key's latest state comes at least once, but others may be
	 * skipped. After a "reset", the keys of its partition come again: those that have not by the next "synced" are gone.
	 * It survives failures as follow does.
	 * @param {string} [prefix]
	 * @param {{since?: string, onWait?: (error: TableError) => void, signal?: AbortSignal}} [options]
	 * @returns {AsyncGenerator<WatchEvent, never, void>}
	 */
	async *watch(prefix = "", options = {}) {
		const { since = "", onWait, signal } = checked(rules.watch, options)
		const feed = new Feed(this.#nodes, prefixOf(prefix), since, onWait, signal)
		try {
			for (;;) {
				for (const event of await feed.nextEvents()) {
					signal?.throwIfAborted()
					yield event
				}
			}
		} finally {
			feed.close()
		}
	}
}

/** @type {WeakMap<Table, Nodes>} */
const nodesOfLocks = new WeakMap() // This keeps Nodes out of the exported constructor of Lock.

/**
 * A lock that this client has while a task runs. It is renewed all the while.
 *
 * If this program stands still for longer than ttl, another client gets the lock. So send the token along
 * with what you do under the lock, and let the receiver refuse a token lower than one that it has seen.
 */
export class Lock {
	token = 0
	#table
	#nodes
	#key
	#ttl
	#age = () => Infinity // seconds since the last successful request was sent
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
		this.#nodes = nodesOfLocks.get(table)
		this.#key = key
		this.#ttl = ttl
	}

	/** Whether it is certain that no other client has the lock. */
	get held() {
		return this.#age() < this.#ttl
	}

	/** Aborts when the lock is lost. Pass it to what you do under the lock, such as fetch. */
	get signal() {
		return this.#lost.signal
	}

	/**
	 * Table.lock calls this before the task.
	 * @param {number} until
	 * @param {AbortSignal} [signal]
	 * @returns {Promise<void>}
	 */
	async take(until, signal = undefined) {
		// No other client writes this value. So if a response is lost, the value shows whose lock it is.
		// (A page has crypto.randomUUID only by https://.)
		const owner = `${environment.HOSTNAME ?? "javascript"} ${Date.now()} ${Math.random()} ${Math.random()}`
		signal?.throwIfAborted()
		try {
			while (!this.held) await this.#attempt(owner, until, signal)
		} catch (error) {
			if (signal?.aborted) void this.#abandon(owner).catch(() => {}) // Otherwise it expires.
			else if (this.#nodes?.inDoubt) await this.#abandon(owner).catch(() => {})
			throw error
		}

		this.#lost = new AbortController() // An earlier lock may have been lost before the task began.
		void this.#keep()
	}

	/**
	 * Table.lock calls this after the task. It returns whether the lock was held all the while.
	 * @returns {Promise<boolean>}
	 */
	async leave() {
		this.#left.abort()
		clearTimeout(this.#alarm)
		const held = this.held
		this.#age = () => Infinity
		try {
			await this.#table.delete(this.#key, { version: this.token })
		} catch (error) {
			return held && !(error instanceof ConditionFailed) // After any other error, the lock expires.
		}
		return held
	}

	/**
	 * @param {string} owner
	 * @param {number} until
	 * @param {AbortSignal} [signal]
	 */
	async #attempt(owner, until, signal) {
		const begun = now()
		const age = stopwatch()
		const wait = secondsUntil(until)
		const isRepeat = Boolean(this.#nodes?.inDoubt)

		try {
			this.token = await this.#table.put(this.#key, owner, { ttl: this.#ttl, absent: true, wait, signal })
			if (!this.token) throw new Unknown(`${this.#key}: a proxy removes the ETag, which a lock needs as its token`)
			// The lock was granted at some time since the first request, so it may have expired.
			if (age() < this.#ttl / 4 && !isRepeat) this.#hold(age)
			else await this.#renew(this.#ttl, signal)
		} catch (error) {
			// ConditionFailed, too: a browser may have sent the write twice.
			if (!(error instanceof Unknown || error instanceof ConditionFailed)) throw error

			const found = await this.#find(owner, signal).catch(failure => {
				signal?.throwIfAborted()
				throw error instanceof Unknown || wait === 0 ? error : failure
			})
			if (found?.version) {
				if (this.#nodes) this.#nodes.inDoubt = undefined
				this.token = found.version
				return await this.#renew(this.#ttl, signal)
			}
			if (found || wait === 0) throw error
			await pauseSince(begun, signal)
		}
	}

	/**
	 * Returns the key's record if this owner has written it.
	 * @param {string} owner
	 * @param {AbortSignal} [signal]
	 */
	async #find(owner, signal) {
		try {
			const found = await this.#table.get(this.#key, { signal })
			return found?.text === owner ? found : null
		} catch (error) {
			if (error instanceof TableError && error.status === 403) return null // The token may only write.
			throw error
		}
	}

	/**
	 * Releases the lock if the node has granted it just when the caller gave up.
	 * @param {string} owner
	 */
	async #abandon(owner) {
		await this.#nodes?.revokeAcquisition()

		const signal = AbortSignal.timeout(cleanupTimeout * 1000)
		const found = await this.#find(owner, signal)
		if (found) await this.#table.delete(this.#key, { version: found.version, signal })
	}

	/** @param {() => number} age of the request that has taken or renewed the lock */
	#hold(age) {
		if (this.#left.signal.aborted) return // This is the response to the last renewal.
		this.#age = age
		this.#setAlarm()
	}

	/** Aborts the signal when the lock runs out. It looks each second, since timers stop while a machine sleeps. */
	#setAlarm() {
		clearTimeout(this.#alarm)
		if (this.held) this.#alarm = after(Math.min(1, this.#ttl - this.#age()), () => this.#setAlarm())
		else this.#lose()
	}

	#lose() {
		this.#age = () => Infinity
		this.#lost.abort(new LockLost(`${this.#key}: another client may hold the lock`))
	}

	/**
	 * Makes the lock last for another ttl, or notes that it is lost.
	 * @param {number} timeout
	 * @param {AbortSignal} [signal]
	 */
	async #renew(timeout, signal) {
		const age = stopwatch()
		try {
			await this.#table.renew(this.#key, this.#ttl, { version: this.token, timeout, signal })
			this.#hold(age)
		} catch (error) {
			if (!(error instanceof ConditionFailed)) throw error
			this.#lose()
		}
	}

	/** Renews the lock until the task ends or the lock is lost. */
	async #keep() {
		while (this.held) {
			await sleep(Math.min(1, Math.max(this.#ttl / 3 - this.#age(), this.#ttl / 20)), this.#left.signal)
			if (!this.held || this.#age() < this.#ttl / 3) continue
			await this.#renew(this.#ttl - this.#age(), this.#left.signal).catch(() => {}) // There may be time to retry.
		}
	}
}

/** One call of Table.update: optimistic concurrency control. */
class Update {
	#table
	#nodes
	#keys
	#signal
	/** @type {Map<string, Record | null>} */
	#read = new Map()

	/**
	 * @param {Table} table
	 * @param {Nodes} nodes
	 * @param {string[]} keys
	 * @param {AbortSignal} [signal]
	 */
	constructor(table, nodes, keys, signal) {
		this.#table = table
		this.#nodes = nodes
		this.#keys = keys
		this.#signal = signal
	}

	/**
	 * Returns the conflict, if a key was changed meanwhile.
	 * @param {(records: Map<string, Record | null>) => Changes | Promise<Changes>} change
	 */
	async attempt(change) {
		const gets = linesRequest("/db", this.#keys.map(key => ({ op: "get", key })), this.#signal)
		const lines = this.#keys.length > 0 ? (await this.#nodes.ask(gets)).lines : []
		this.#read = new Map(this.#keys.map((key, i) => [key, foundOf(key, lines[i])]))

		let operations
		try {
			operations = operationsOf(await change(withProperties(this.#read)), this.#read)
		} catch (error) {
			return this.#throwUnlessStale(error)
		}

		const failed = await this.#commit(operations)
		if (!failed || (this.#read.has(failed.key) && failed.version !== this.#read.get(failed.key)?.version)) return failed
		return this.#throwUnlessStale(failed) // a bound or condition of the caller
	}

	/** @param {unknown} error */
	async #throwUnlessStale(error) {
		const conflict = await this.#commit([])
		if (conflict) return conflict
		throw error
	}

	/**
	 * Runs changes as a transaction that fails if anything that was read is no longer current, and returns that failure.
	 * @param {Op[]} changes
	 */
	async #commit(changes) {
		const operations = [...changes]
		for (const [key, record] of this.#read) {
			let i = operations.findIndex(operation => operation.key === key)
			if (i < 0) i = operations.push({ op: "check", key }) - 1
			if (operations[i].version !== undefined || operations[i].absent) {
				throw new TypeError(`${shown(key)} has a condition, but update sets that for its keys`)
			}
			operations[i] = { ...operations[i], version: record?.version, absent: !record }
		}

		try {
			await this.#table.atomic(operations, { signal: this.#signal })
		} catch (error) {
			if (error instanceof CheckFailed) return error
			throw error
		}
	}
}

/** One call of Table.batch. It sends the operations in parts, whose keys are distinct. */
class Batch {
	/** @type {Result[]} */
	results = []
	#table
	#nodes
	#signal
	/** @type {Map<string, {index: number, operation: Operation, line: string}>} */
	#part = new Map() // by key
	#size = 0 // of its lines
	/** @type {Set<string>} */
	#unknown = new Set() // Writes of these keys may still take effect, so none may follow.
	#started = false // Something may have taken effect, so no plain TableError may be thrown.
	/** @type {TableError | undefined} */
	#failure // the result of all operations after a failed request

	/**
	 * @param {Table} table
	 * @param {Nodes} nodes
	 * @param {AbortSignal} [signal]
	 */
	constructor(table, nodes, signal) {
		this.#table = table
		this.#nodes = nodes
		this.#signal = signal
	}

	/** @param {any} error why the next operation is invalid */
	refuse(error) {
		if (!this.#started) throw error
		this.results.push(new TableError(error.message, 400, "bad_request"))
	}

	/** @param {Operation} operation */
	async append(operation) {
		const alone = operation.ttl === "keep" // Older nodes do not take that in a batch.
		const isFull = this.#part.size === partLines || this.#size > partBytes
		if (alone || this.#part.has(operation.key) || isFull) await this.flush()

		const index = this.results.push(this.#failure ?? null) - 1
		if (this.#failure) return
		if (this.#unknown.has(operation.key)) {
			this.results[index] = skipped("an earlier write of this key may still take effect: read it first")
			return
		}

		const line = lineOf(operation)
		this.#part.set(operation.key, { index, operation, line })
		this.#size += line.length
		if (alone) await this.flush()
	}

	/** Sends the part until each of its operations has a result. */
	async flush() {
		const until = now() + this.#nodes.timeout
		this.#size = 0
		while (this.#part.size > 0) {
			const [first] = this.#part.values()
			const alone = first.operation.ttl === "keep"
			try {
				await (alone ? this.#put(first.index, first.operation) : this.#send(until))
			} catch (error) {
				if (!(error instanceof TableError)) throw error
				const isAboutKey = alone && Math.floor(error.status / 100) === 4
				if (!this.#started && !isAboutKey) throw error

				for (const { index, operation } of this.#part.values()) {
					this.results[index] = operation.op === "get" ? new TableError(error.message, error.status, error.code) : error
				}
				this.#part.clear()
				if (error instanceof Unknown || !isAboutKey) this.#failure = skipped(`an earlier request has failed: ${error.message}`)
			}
		}
	}

	/**
	 * @param {number} index
	 * @param {Operation} operation
	 */
	async #put(index, { key, value = "", ttl, version, absent, mediaType }) {
		const options = /** @type {PutOptions} */ ({ ttl, version, absent, mediaType, signal: this.#signal })
		// Like the other operations, this one does not pass through the put of a subclass.
		this.results[index] = await Table.prototype.put.call(this.#table, key, value, options)
		this.#started = true
		this.#part.clear()
	}

	/**
	 * Sends the part once. Operations that may be retried stay in it.
	 * @param {number} until
	 */
	async #send(until) {
		const part = [...this.#part.values()]
		const body = bytesOf(part.map(({ line }) => line).join(""))
		const headers = { "Content-Type": ndjson }
		const isSafeToRepeat = part.every(({ operation }) => operation.op === "get")
		const operations = isSafeToRepeat ? part.map(({ operation }) => operation) : undefined

		const batch = await this.#nodes.ask({ method: "POST", path: "/db", headers, body, operations, stream: true, signal: this.#signal })
		this.#started = true

		const lines = []
		for (let more; lines.length < part.length && (more = await batch.stream?.next());) lines.push(...more)
		await batch.stream?.finish()

		// After a line with "ended", no operation was tried.
		const rest = lines.at(-1)?.ended ? lines.at(-1) : { status: 0, detail: "no response" }
		for (const [i, { index, operation }] of part.entries()) {
			const line = lines[i] ?? rest
			const request = { method: operation.op, path: escapeKey(operation.key) }
			const answer = new Answer(request, batch.node, line.status ?? 0, bytesOf(line.detail ?? ""), { ...batch, lines: [line] })
			if (!answer.isSuccess && answer.allowsAnother && now() < until) continue
			this.results[index] = answer.isSuccess ? resultOf(operation, line) : answer.error
			if (this.results[index] instanceof Unknown) this.#unknown.add(operation.key)
			this.#part.delete(operation.key)
		}

		if (this.#part.size > 0) await this.#nodes.leave(batch.node, true, this.#signal)
	}
}

/** @param {string} reason */
const skipped = reason => new TableError(`not tried: ${reason}`, 424, "skipped")

/** The events of a watch, across its connections. docs/guides/watch.md has the rules. */
class Feed {
	#nodes
	#prefix
	#onWait
	#signal
	/** @type {Answer | undefined} */
	#answer
	#polled = -Infinity // when the last connection was closed to free it
	#hasBegun = false // An event has arrived.
	#isWaiting = false // A node has said that the quorum is lost, and no event has arrived since.

	/**
	 * @param {Nodes} nodes
	 * @param {string} prefix
	 * @param {string} since where the next connection resumes; if empty, it begins with all keys
	 * @param {Function} [onWait]
	 * @param {AbortSignal} [signal]
	 */
	constructor(nodes, prefix, since, onWait, signal) {
		this.#nodes = nodes
		this.#prefix = prefix
		this.since = since
		this.#onWait = onWait
		this.#signal = signal
	}

	/** Opens and receives for a caller who does not learn where a connection ends. */
	async nextEvents() {
		if (!this.isOpen) {
			await this.open()
			if (this.#hasBegun && !this.since) return [eventOf({ event: "reset" })] // Keys that the caller has seen may be gone.
		}

		const events = (await this.receive(true)) ?? []
		for (const { kind, id } of events) {
			if (kind === "synced") this.since = id
			if (kind === "reset") this.since = "" // If the connection breaks now, only starting over brings the other keys.
		}
		return events
	}

	get isOpen() {
		return this.#answer !== undefined
	}

	async open() {
		if (now() < this.#polled + 1) await sleep(this.#polled + 1 - now(), this.#signal)
		const path = "/db" + queryOf({ watch: "true", prefix: this.#prefix, since: this.since })
		const onWait = this.#hasBegun ? this.#reportWait.bind(this) : undefined
		this.#answer = await this.#nodes.ask({ method: "GET", path, headers: { Accept: ndjson }, stream: true, onWait, signal: this.#signal })
	}

	close() {
		this.#answer?.stream?.close()
		this.#answer = undefined
	}

	/**
	 * Returns the next events, or undefined if nothing has arrived. A brief connection always blocks, so that it ends soon.
	 * @param {boolean} blocks
	 */
	async receive(blocks) {
		const { node, stream, isBrief } = /** @type {Answer} */ (this.#answer)
		const lines = await stream?.next(blocks || Boolean(isBrief))
		const events = []
		for (const line of lines ?? []) {
			if (line === tooLong) throw new TableError(`watch at ${node}: ${line.detail}`)
			if (line.code === noQuorum) this.#reportWait(new TableError(`watch at ${node}: ${line.detail}`, line.status, line.code))
			if (!line.event) continue

			this.#hasBegun = true
			this.#isWaiting = false
			events.push(eventOf(line))
			if (isBrief && line.event === "synced") {
				this.close()
				this.#polled = now()
				return events
			}
		}

		if (!stream || stream.ended) {
			this.close()
			await this.#nodes.leave(node, true, this.#signal)
		}
		return lines && events
	}

	/** @param {TableError} error */
	#reportWait(error) {
		if (!this.#isWaiting) this.#onWait?.(error)
		this.#isWaiting = true
	}
}

/** A local copy of all keys with a prefix. */
class Watch {
	#feed
	/** @type {Map<string, Record>} */
	#records = new Map()
	/** @type {Map<string, number | undefined>} */
	#partitions = new Map() // of the keys
	/** @type {Set<string>} */
	#marked = new Set() // keys that are gone if the feed does not name them before "synced"
	#isComplete = false // No key is marked or missing.
	#hasChanged = true // since the caller last got the records

	/** @param {Feed} feed */
	constructor(feed) {
		this.#feed = feed
	}

	async nextState() {
		while (!(this.#isComplete && this.#hasChanged)) {
			if (!this.#feed.isOpen) {
				this.#marked = new Set(this.#feed.since ? [] : this.#records.keys())
				await this.#feed.open()
			}
			await this.#receive(true)
			const until = now() + 1 // A feed that never pauses must not starve the caller.
			while (this.#feed.isOpen && now() < until && (await this.#receive(false)));
		}
		this.#hasChanged = false
		return this.#records
	}

	close() {
		this.#feed.close()
	}

	/**
	 * Applies the next events, and reports whether anything has arrived.
	 * @param {boolean} blocks
	 */
	async #receive(blocks) {
		const events = await this.#feed.receive(blocks)
		events?.forEach(event => this.#apply(event))
		return events !== undefined
	}

	/** @param {WatchEvent} event */
	#apply(event) {
		if (event.record) {
			this.#hasChanged ||= this.#records.get(event.key)?.version !== event.record.version
			this.#records.set(event.key, event.record)
			this.#partitions.set(event.key, event.partition)
			this.#marked.delete(event.key)
		} else if (event.kind === "delete") {
			this.#remove(event.key)
		} else if (event.kind === "reset") {
			for (const [key, partition] of this.#partitions) {
				if (event.partition === undefined || event.partition === partition) this.#marked.add(key)
			}
			this.#isComplete = false
		} else if (event.kind === "synced") {
			this.#marked.forEach(key => this.#remove(key))
			this.#marked.clear()
			this.#isComplete = true
			this.#feed.since = event.id
		}
	}

	/** @param {string} key */
	#remove(key) {
		this.#hasChanged = this.#records.delete(key) || this.#hasChanged
		this.#partitions.delete(key)
	}
}

/**
 * @typedef {{
 *     method: string, path: string, headers?: {[name: string]: string}, body?: Uint8Array,
 *     wait?: number, idempotent?: boolean, stream?: boolean, timeout?: number, signal?: AbortSignal,
 *     deletes?: string, operations?: Operation[], idempotencyKey?: string, cluster?: string, needsUpgrade?: boolean,
 *     onWait?: (error: TableError) => void,
 * }} Request
 * method is a method of HTTP, or the operation of a batch. wait is how long the node may wait before it
 * answers. idempotent marks a renewal by version, which may be sent twice. With stream, the caller reads the
 * answer line by line. deletes is the path of the key, for a batch of one delete. operations are those of a body
 * whose lines succeed or fail together. cluster is the only one that knows the idempotencyKey. needsUpgrade says
 * that the cluster's feature level is too low, so an older node's 503 will last. With onWait, retries outlast a lost
 * quorum.
 */

/**
 * Sends one request to a node, and returns once the response has begun. It follows no redirect. Its error has the network's as
 * its cause, and `isUnsent` if the node has certainly got nothing. Unless mayResend is set, it sends the request once at most.
 * @callback Transport
 * @param {string} node
 * @param {{method: string, path: string, headers: {[name: string]: string}, body?: Uint8Array, mayResend: boolean}} message
 * @param {Control} control
 * @returns {Promise<Reply>}
 */

/**
 * A response that has begun. read returns the next part of its body, and undefined after the last. If hasArrived is true, that
 * no longer waits for the network.
 * @typedef {{status: number, headers: Fields, hasArrived?: boolean, read(): Promise<Uint8Array | undefined>}} Reply
 */

/** @typedef {{get(name: string): string | null}} Fields */

/**
 * What is known about a cluster. If no node has told, failure says why.
 * @typedef {{cluster?: string, level?: number, isStandalone?: boolean, failure?: Answer}} Level
 */

/** The outcome of one attempt. */
class Answer {
	isBrief = false // The page is short of connections, so the caller must not keep the stream open.

	/**
	 * A status of 0 means that no answer came. Then the body is the reason. The request may have got to the
	 * node if it was sent, and so may an earlier attempt if it was repeated. lines are the results of operations;
	 * after a failure, only that one.
	 * @param {Request} request
	 * @param {string} node
	 * @param {number} status
	 * @param {Uint8Array} body
	 * @param {{headers?: Fields, stream?: Lines, sent?: boolean, repeated?: boolean, lines?: any[]}} more
	 */
	constructor(request, node, status, body, { headers = fieldsOf({}), stream, sent = true, repeated = false, lines = [] }) {
		this.request = request
		this.node = node
		this.status = status
		this.body = body
		this.headers = headers
		this.stream = stream
		this.sent = sent
		this.repeated = repeated
		this.lines = lines
	}

	get isSuccess() {
		return isOK(this.status) || this.status === 304
	}

	get isRefusal() {
		return this.status >= 300 && this.status < 500 && this.status !== elsewhere
	}

	get isFinal() {
		return this.isSuccess || this.isRefusal
	}

	get isFull() {
		return this.status === 503 && this.code === "no_space"
	}

	get hadNoEffect() {
		// A full primary still answers a repeat from its receipt, so it has not applied this write.
		if (!this.sent || this.isRefusal || this.isFull) return true
		// Proxies repeat a write with an idempotency key, and pass on only the last response.
		return [503, elsewhere].includes(this.status) && !this.request.idempotencyKey
	}

	/** Whether the request may be sent again after this answer, which is no success. */
	get allowsAnother() {
		const lasts = this.code ? this.code === "unsupported" : this.request.needsUpgrade
		if (lasts && this.status === 503 && !this.request.idempotencyKey) return false
		// There may be space for a renewal without its receipt.
		if (this.isFull && this.request.method === "PATCH" && this.request.headers?.["DHT-Idempotency"]) return false
		return !this.isRefusal && (this.hadNoEffect || mayRepeat(this.request))
	}

	get text() {
		return utf8.decode(this.body)
	}

	/** The body as JSON, if it is that. */
	get json() {
		try {
			return JSON.parse(this.text)
		} catch {
			return undefined
		}
	}

	/**
	 * The code of the error. Older nodes and proxies send none.
	 * @returns {string}
	 */
	get code() {
		return this.lines[0]?.code ?? this.headers.get("DHT-Error") ?? ""
	}

	/** Whether the node is not ready because it has left its cluster. */
	get hasLeft() {
		return this.code ? this.code === "left_cluster" : this.text.includes("has left its cluster")
	}

	get error() {
		const { method, path, deletes } = this.request
		const status = this.status ? ` (status ${this.status})` : ""
		let reason = String(this.json?.detail ?? this.text).trim().slice(0, 500) // A proxy may have sent a page.
		if (/^-?\d+$/.test(reason)) reason = `the sum would pass its limit, so the counter stays ${reason}`
		const name = deletes ? `delete ${deletes}` : `${method} ${path}`
		const text = `${name.slice(0, 200)} at ${this.node}: ${reason}${status}`

		if (this.status === 412 && (!this.repeated || mayRepeat(this.request))) {
			const { line, key, etag, ttl = this.ttl } = this.lines[0] ?? {}
			if (!this.request.operations || !line) return Object.assign(new ConditionFailed(text, 412, this.code), { ttl })
			return Object.assign(new CheckFailed(text, 412, this.code), { ttl, line, key, version: etag && Number(etag) })
		}

		// The cluster remembers a success, 412 and 409. Nothing else decides an earlier attempt.
		const isRetriedWrite = this.request.idempotencyKey || this.request.idempotent
		const isOpen = isRetriedWrite && this.repeated && this.status !== 409
		if (this.status === 412 || isOpen || (!this.hadNoEffect && !isRead(this.request))) {
			return new Unknown(`${text}: it may have taken effect, so read the key before you retry`, this.status, this.code)
		}
		return new TableError(text, this.status, this.code)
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

	get ttl() {
		return Number(this.headers.get("DHT-TTL")) || undefined
	}

	/** @param {string} key */
	record(key) {
		if (!this.found) return null
		// fetch decodes headers as Latin-1.
		const mediaType = utf8.decode(bytesOfLatin1(this.headers.get("Content-Type") ?? bytesType))
		return new Record(key, this.body, this.version, this.ttl, mediaType)
	}

	/** The answer to the line of a batch that has only one. */
	get onlyLine() {
		const { status = 0, found, code, detail = "" } = JSON.parse(this.text)
		const headers = fieldsOf({ "DHT-Found": String(found !== false), "DHT-Error": code }, this.headers)
		return new Answer(this.request, this.node, found === false ? 200 : status, bytesOf(detail), { headers, repeated: this.repeated })
	}

	/**
	 * Returns the answer with the result of each operation, or that of the first one that has failed.
	 * @param {Operation[]} operations
	 */
	withLines(operations) {
		const lines = this.text.split("\n").slice(0, -1).map(text => JSON.parse(text))
		const i = lines.findIndex(({ status }) => ![200, 404, 424].includes(status))
		if (i < 0 && lines.length === operations.length) return Object.assign(this, { lines })
		if (i < 0) throw new Error("the response does not have a result for each operation")
		const failed = { ...lines[i], line: i + 1, key: operations[i].key }
		const reason = bytesOf(`line ${failed.line}, key ${shown(failed.key.slice(0, 200))}: ${failed.detail ?? ""}`)
		return new Answer(this.request, this.node, failed.status ?? 0, reason, { ...this, lines: [failed] })
	}
}

/** Reads a response line by line. */
class Lines {
	ended = false // by its end, or because the connection broke
	#chunks
	#control
	#signal
	/** @type {Promise<Uint8Array | void> | undefined} */
	#reading
	#decoder = new TextDecoder()
	#unfinished = "" // the start of a line
	#size = 0 // its bytes

	/**
	 * @param {AsyncGenerator<Uint8Array, void>} chunks
	 * @param {Control} control
	 * @param {AbortSignal} [signal]
	 */
	constructor(chunks, control, signal) {
		this.#chunks = chunks
		this.#control = control
		this.#signal = signal
	}

	/**
	 * Reads once, and returns the lines of JSON that this completes; undefined if nothing has arrived.
	 * @returns {Promise<any[] | undefined>}
	 */
	async next(blocks = true) {
		if (this.ended) return

		this.#reading ??= this.#chunks.next().then(({ value }) => value, () => {})
		// What has reached this machine comes within a turn of the event loop.
		const chunk = await (blocks ? this.#reading : Promise.race([this.#reading, sleep(0.001).then(() => null)]))
		this.#signal?.throwIfAborted()
		if (chunk === null) return
		this.#reading = undefined
		if (!chunk) return void this.close()

		const end = chunk.indexOf(lineFeed) + 1 // of the line; 0 if it goes on
		this.#size += end || chunk.length
		if (this.#size > maxBytes) {
			this.close()
			return [tooLong]
		}
		if (end) this.#size = chunk.length - chunk.lastIndexOf(lineFeed) - 1

		const texts = this.#decoder.decode(chunk, { stream: true }).split("\n")
		texts[0] = this.#unfinished + texts[0]
		this.#unfinished = texts.pop() ?? ""

		const lines = []
		try {
			for (const text of texts) lines.push(JSON.parse(text))
		} catch {
			this.close() // A proxy has put its error page into the stream.
		}
		return lines
	}

	/** Closes the stream. If its end has arrived, the connection can be used again. */
	async finish() {
		await this.next(false)
		this.close()
	}

	close() {
		this.ended = true
		this.#control.abort()
	}
}

/**
 * The nodes of a cluster. A request goes to the one that the balancer picks, and then to the next ones.
 *
 * Each request names the cluster. A node that has left this cluster answers 421 and does nothing. Otherwise
 * it would carry the request out alone, and the cluster would never know.
 */
class Nodes {
	#balancer // Copies share it.
	#token
	#cluster // its ID; an answer to "*" tells it
	isOfLock = false // Requests stay in one cluster, and after Unknown the caller finds out whether its write took effect.
	/** @type {Lookup<Answer | undefined> | undefined} */
	#looking // for the cluster
	/** @type {Map<string, Level & {age: () => number}>} */
	#levels = new Map() // by cluster; copies share them
	/** @type {Lookup<Level> | undefined} */
	#readingLevel
	/** @type {Request & {idempotencyKey: string} | undefined} */
	inDoubt // a lock's acquisition that has no definite answer yet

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
		nodes.isOfLock = true
		return nodes
	}

	/**
	 * Sends a request to one node after another until one of them has carried it out or refused it.
	 * @param {Request} request
	 */
	async ask(request) {
		const begun = now()
		const hedge = new Hedge()
		const answer = await this.#retry(request, hedge).finally(() => hedge.close())

		if (!request.idempotent && this.#balancer.isDueToSpread(this.#cluster)) {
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
	 *   renewals by version, and the acquisitions that Lock repeats.
	 * - A lock's own renewal. Each asks for the same TTL, and its version ends with the lock.
	 *
	 * Two gaps remain: a copy that outlives its receipt, and renewals and acquisitions below level 9.
	 * A late copy then sets an earlier TTL, or takes a free lock for one TTL.
	 * @param {Request} request
	 * @param {Hedge} hedge
	 */
	async #retry(request, hedge) {
		const { wait = 0, timeout = this.timeout } = request
		let until = now() + timeout + wait
		let minAttempts = request.onWait ? this.#balancer.size : 1
		/** @type {Map<string, string>} */
		const others = new Map() // nodes that are in other clusters
		const age = stopwatch()
		// A node or a connection may hang, so others get a turn. But a large value may take long to send.
		const isQuick = mayRepeat(request) && (request.body?.length ?? 0) < 1 << 20
		const turn = wait + timeout / (isQuick ? 4 : 1)

		for (let attempts = 1, repeated = false; ; attempts++) {
			/** @type {Answer | undefined} */
			let answer
			request.signal?.throwIfAborted()
			if (!this.#cluster) answer = await this.#awaitLookup(this.#lookForCluster(), request.signal)
			if (!answer || isRead(request)) { // Any node may have the value, also if none is ready.
				if (attempts > 1 || !request.idempotent) await this.#balancer.recheck(age(), request.signal)
				/** @type {string} */
				const node = answer ? this.#balancer.current : this.#balancer.pick(attempts > 1)
				answer = request.cluster ? await this.#confirmCluster(node, request, until, repeated) : undefined
				answer ??= await hedge.run(turn, hedged => this.#attempt(node, request, until, repeated, hedged))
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
	 * Sends a lock's acquisition. It keeps its idempotency key until it has a definite answer.
	 * @param {Request} request
	 * @param {string} key
	 */
	async askForLock(request, key) {
		const earlier = this.inDoubt
		const isSingle = !earlier && !request.wait
		if (isSingle) {
			await this.awaitCluster(request.signal)
			if (!hasIdempotency(await this.level(key, request.signal))) return this.ask(request)
		}

		const idempotencyKey = earlier?.idempotencyKey ?? newIdempotencyKey()
		this.inDoubt = { ...request, idempotencyKey }
		try {
			// The lock repeats a long poll itself, with what is left of its wait.
			const answer = await (isSingle ? this.askIdempotent(this.inDoubt, key) : this.askOnce(request, idempotencyKey))
			this.inDoubt = undefined
			return answer
		} catch (error) {
			const hadNoEffect = !earlier && !(error instanceof Unknown)
			if (error instanceof TableError && (hadNoEffect || error.status === 412)) this.inDoubt = undefined
			throw error
		}
	}

	/** Uses up the idempotency key of an acquisition in doubt, so that no late copy can take the lock. */
	async revokeAcquisition() {
		if (!this.inDoubt) return
		const { path, idempotencyKey } = this.inDoubt
		const never = conditionOf(ifMatchOf(0))
		// It gets 412, or 422 if the acquisition came first.
		await this.ask({ method: "DELETE", path, headers: never, idempotencyKey, timeout: cleanupTimeout }).catch(() => {})
	}

	/**
	 * Sends a renewal or a waiting write with an idempotency key, unless the cluster refuses that. Below feature level 9 it does
	 * so at once, so the level need not be read first. But the oldest releases ignore the key, so it allows no retry that the
	 * request would not get without it.
	 * @param {Request} request
	 * @param {string} idempotencyKey
	 */
	async askOnce(request, idempotencyKey) {
		let sinceRefused = this.#balancer.sinceKeyRefused
		// Those releases do not let a page of another origin send the headers.
		const mayFailPreflight = isCrossOrigin(this.#balancer.current) && ![...this.#levels.values()].some(hasIdempotency)
		if (sinceRefused() > levelTTL && !mayFailPreflight) {
			// A proxy that saw Idempotency-Key might repeat the write, and a 503 would prove nothing.
			const headers = { ...request.headers, "DHT-Idempotency": `key=${idempotencyKey}` }
			try {
				return await this.ask({ ...request, headers })
			} catch (error) {
				const lacksSpace = error instanceof TableError && error.code === "no_space" && !(error instanceof Unknown)
				if (lacksSpace && request.method === "PATCH") return this.ask({ ...request, idempotent: false })
				const isRefused = error instanceof TableError && (error.status === 400 || error.code === "unsupported")
				if (!isRefused) throw error
			}
			sinceRefused = stopwatch()
		}

		this.inDoubt = undefined // Without a key, there is nothing to keep or to revoke.
		const answer = await this.ask(request)
		this.#balancer.sinceKeyRefused = sinceRefused // Nothing else was wrong with the request.
		return answer
	}

	/**
	 * Sends a write with an idempotency key, so that it can be retried, if the cluster honours those. Older releases
	 * ignore it, and would apply the write twice. A write that waits cannot have one. A request that has the caller's
	 * idempotency key is never sent without it.
	 * @param {Request} request
	 * @param {string} key one that the request is about
	 */
	async askIdempotent(request, key) {
		if (request.wait) return this.ask(request)
		try {
			return await this.#askAtLevel(request, key)
		} catch (error) {
			if (!(error instanceof TableError) || error instanceof Unknown || error.status !== elsewhere) throw error
		}
		// All nodes had moved to another cluster before the write was sent, so it may follow them.
		return this.#askAtLevel(request, key)
	}

	/**
	 * @param {Request} request
	 * @param {string} key
	 */
	async #askAtLevel(request, key) {
		const { idempotencyKey, signal } = request
		if (!isRead(request)) await this.awaitCluster(signal)
		const level = await (idempotencyKey ? this.#requiredLevel(key, signal) : this.level(key, signal))
		const isPlainRead = isRead(request) && !idempotencyKey
		if (isPlainRead || !hasIdempotency(level)) return this.ask({ ...request, needsUpgrade: request.path === atomicPath && isTooLow(level) })
		return this.ask({ ...request, cluster: level.cluster, idempotencyKey: idempotencyKey ?? newIdempotencyKey() })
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
		if (clusters.size > 1 || this.isOfLock) {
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

	/** @param {Request} request */
	#headersOf(request) {
		const headers = { ...request.headers }
		headers.Prefer = "handling=lenient" // A missing key is no error.
		// A compressed answer does not say how long it is, and then Node may not notice that its end is missing.
		headers["Accept-Encoding"] = "identity"
		if (request.cluster || this.#cluster) headers["DHT-Cluster"] = request.cluster || this.#cluster
		if (request.idempotencyKey) {
			headers["Idempotency-Key"] = request.idempotencyKey
			headers["DHT-Idempotency"] = "required" // A node that cannot honour it refuses the request.
		}
		if (this.#token) headers.Authorization = `Bearer ${this.#token}`
		return headers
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
		const headers = this.#headersOf(request)

		const control = hedged?.control ?? new Control()
		signal?.throwIfAborted()
		control.follow(signal)
		const isWatch = request.stream === true && method === "GET"
		const isLong = wait > 0 || isWatch
		const isBrief = isLong && !reserveConnection(node, control.signal)
		if (wait > 0 && !isBrief) headers.Prefer += `, wait=${Math.ceil(wait)}`

		const endpoint = this.#balancer.endpoints[node]
		const mayLeave = mayRepeat(request) || (this.isOfLock && wait > 0)
		const watchdog = new Watchdog(this.#balancer, endpoint, control, { mayLeave, isWatch })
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

/** Ends one attempt. It is an AbortController that makes its signal only on demand, since that costs Node as much as a request. */
class Control {
	isAborted = false
	/** @type {any} */
	reason
	/** @type {(() => void)[]} */
	#callbacks = []
	/** @type {AbortSignal | undefined} */
	#signal

	get signal() {
		if (this.#signal) return this.#signal
		const controller = new AbortController()
		this.onAbort(() => controller.abort(this.reason))
		return (this.#signal = controller.signal)
	}

	/** @param {() => void} callBack */
	onAbort(callBack) {
		if (this.isAborted) callBack()
		else this.#callbacks.push(callBack)
	}

	/**
	 * Makes it abort when a signal does.
	 * @param {AbortSignal} [signal]
	 */
	follow(signal) {
		if (signal) this.onAbort(whenAborted(signal, () => this.abort(signal.reason)))
	}

	/** @param {unknown} [reason] */
	abort(reason) {
		if (this.isAborted) return
		this.isAborted = true
		this.reason = reason
		for (const callBack of this.#callbacks) callBack()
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

/** What the client has seen of the node at one address. */
class Endpoint {
	/**
	 * A node is suspect if a request has run out of time there, and silent if a probe has. One that is down fails requests
	 * at once, so a retry there costs little.
	 * @type {"up" | "suspect" | "silent" | "down"}
	 */
	state = "up"
	heardAt = -Infinity
	// A brief probe cannot find the node silent, so it must not take the turn of a full one.
	probedAt = { brief: -Infinity, full: -Infinity }
	hasClosed = false // its connection, after the last response
	#avoidedUntil = -Infinity
	#sickUntil = -Infinity
	#transport

	/**
	 * @param {string} node
	 * @param {Transport} transport
	 */
	constructor(node, transport) {
		this.node = node
		this.#transport = transport
	}

	/**
	 * @param {Parameters<Transport>[1]} message
	 * @param {Control} control
	 */
	send(message, control) {
		return this.#transport(this.node, message, control)
	}

	/** Whether its last response was recent, and has said that the cluster bypasses it. */
	get isSick() {
		return now() < this.#sickUntil
	}

	get isWell() {
		return this.state === "up" && now() > this.#avoidedUntil
	}

	get showsLife() {
		return this.state === "up" && now() - this.heardAt < probeAfter
	}

	/** It is lower for a node that is likelier to serve a request. */
	get rank() {
		return this.isWell ? 0 : { up: 1, suspect: 2, silent: 3, down: 3 }[this.state]
	}

	/** @param {number} seconds */
	avoid(seconds) {
		this.#avoidedUntil = Math.max(this.#avoidedUntil, now() + seconds)
	}

	suspect() {
		if (this.state !== "silent") this.state = "suspect"
	}

	/** @param {Reply} response */
	noteResponse({ status, headers }) {
		this.#sickUntil = headers.get("DHT-Sick") ? now() + avoidSick : -Infinity
		if (this.isSick) this.avoid(avoidSick)
		this.state = status === elsewhere ? "down" : "up"
		this.hasClosed = headers.get("Connection") === "close"
		this.heardAt = now()
	}

	/**
	 * Sends a probe, notes what it shows, and returns the response if there was one in time.
	 * @param {string} path
	 * @param {number} seconds
	 * @param {AbortSignal} [done] aborts when the call that needs the probe has ended
	 */
	async get(path, seconds, done) {
		if (done?.aborted) return undefined
		const begun = now()
		const mayQueue = countOf(inFlight, this.node) >= browserConnections
		const control = new Control()
		control.follow(done)
		const timer = afterRunning(seconds, () => control.abort())

		try {
			const mayDial = seconds < probeTimeout && !this.showsLife
			if (mayDial && this.#transport === sendByFetch) await awaitReachable(this.node, control.signal)
			const method = path === clientPath ? "HEAD" : "GET"
			// Prefer marks the connection as a client's, so that the node gives notice before it closes it. From another
			// origin it would cost a preflight.
			const headers = { ...(!isCrossOrigin(this.node) && { Prefer: "handling=lenient" }) }
			const response = await this.send({ method, path, headers, mayResend: true }, control)
			this.noteResponse(response)
			while (await response.read()); // Then the connection can be used again.
			return response
		} catch (error) {
			if (this.heardAt >= begun || done?.aborted) return undefined
			const isUnanswered = control.isAborted || unreachable.test(/** @type {any} */ (error).cause?.code)
			if (!isUnanswered) {
				this.state = "down"
			} else if (mayQueue || seconds < probeTimeout) {
				if (!this.showsLife) this.suspect()
			} else {
				this.state = "silent"
				this.avoid(avoidSick) // It may flap.
			}
			return undefined
		} finally {
			clearInterval(timer)
			control.abort()
		}
	}

	/**
	 * Returns the best of three round trips, or Infinity unless the node is a well and ready member of the cluster.
	 * @param {string} cluster
	 * @param {number} until
	 * @param {AbortSignal} [signal]
	 */
	async roundTrip(cluster, until, signal) {
		let best = Infinity
		for (let i = 0; i < 3 && now() < until; i++) {
			const begun = now()
			const ready = await this.get(getReady.path, until - begun, signal)
			if (!ready) break
			if (!isOK(ready.status) || ready.headers.get("DHT-Cluster") !== cluster || !this.isWell) return Infinity
			best = Math.min(best, now() - begun)
		}
		return best
	}
}

/**
 * Picks the node for each attempt. It keeps to one for as long as that one is well.
 *
 * A request cannot tell a frozen machine from a slow operation, but a probe on another connection can. A probe ends with
 * the call that has started it, so an idle table has no timer or request that could hold up an exit.
 */
class Balancer {
	hasConnected = false
	sinceKeyRefused = () => Infinity // seconds since the nodes were too old for Nodes.askOnce
	#urls
	/** @type {number | undefined} */
	#spreadAt
	#hasSpread = false
	#calls = 0

	/**
	 * @param {string[]} urls
	 * @param {Transport} transport
	 */
	constructor(urls, transport) {
		this.#urls = urls
		this.size = urls.length
		this.current = urls[0]
		this.endpoints = Object.fromEntries(urls.map(node => [node, new Endpoint(node, transport)]))
	}

	/**
	 * Returns the best node for a new call. Retries go round all nodes but those that may hang.
	 * @param {boolean} isRetry
	 */
	pick(isRetry) {
		const { isWell, state } = this.endpoints[this.current]
		if (isWell || (isRetry && ["up", "down"].includes(state))) return this.current

		this.current = this.inOrder()[0]
		return this.current
	}

	/** Returns all nodes, best first. Equal ones are in the given order, from the current one on. */
	inOrder() {
		const i = this.#urls.indexOf(this.current)
		return [...this.#urls.slice(i), ...this.#urls.slice(0, i)].sort((a, b) => this.endpoints[a].rank - this.endpoints[b].rank)
	}

	/**
	 * Moves on from a node that has failed a request, unless another request has done so.
	 * @param {string} node
	 */
	leave(node) {
		this.endpoints[node].avoid(avoidFailed)
		if (this.current !== node) return
		this.current = this.#urls[(this.#urls.indexOf(node) + 1) % this.size]
		if (this.#spreadAt === Infinity) this.#spreadAt = now() + avoidSick // The next may be far.
	}

	/**
	 * Notes that a caller has stopped waiting for a response.
	 * @param {Endpoint} endpoint
	 * @param {boolean} wasLongPoll
	 */
	abandon(endpoint, wasLongPoll) {
		if (!wasLongPoll) {
			endpoint.suspect()
			this.leave(endpoint.node)
		} else if (this.size > 1 && !endpoint.showsLife) {
			endpoint.suspect()
			endpoint.probedAt.brief = -Infinity // A quiet long poll proves nothing, so the next call rechecks.
		}
	}

	get isAnyUp() {
		return Object.values(this.endpoints).some(({ state }) => state === "up")
	}

	/**
	 * Reports whether a node is silent while another one is up.
	 * @param {Endpoint} endpoint
	 */
	shouldLeave(endpoint) {
		return endpoint.state === "silent" && this.isAnyUp
	}

	/**
	 * Reports whether the node of a quiet watch is sick, while another one is up and is not. A network that loses only large
	 * packets blocks the watch for good, but lets probes pass. Recent failures do not count against the others, since a sick
	 * primary makes calls fail at every node.
	 * @param {Endpoint} endpoint
	 */
	shouldMoveWatch(endpoint) {
		return endpoint.isSick && Object.values(this.endpoints).some(({ state, isSick }) => state === "up" && !isSick)
	}

	/**
	 * Starts to find out whether the node of a quiet request responds, or else whether another one does.
	 * @param {Endpoint} endpoint
	 * @param {AbortSignal} done aborts when the request has ended
	 */
	probeFor(endpoint, done) {
		const endpoints = endpoint.state === "silent" && !this.isAnyUp ? Object.values(this.endpoints) : [endpoint]
		for (const one of endpoints) void this.#probe(one, probeTimeout, done)
	}

	/**
	 * Looks whether the failed nodes are back, if the current one is unwell. That delays the call, so it gets a tenth of the time
	 * that the call has taken already.
	 * @param {number} elapsed
	 * @param {AbortSignal} [signal]
	 */
	async recheck(elapsed, signal) {
		if (this.endpoints[this.current].isWell) return
		const seconds = Math.min(Math.max(elapsed, 1) / 10, probeTimeout)
		const failed = Object.values(this.endpoints).filter(({ state }) => state !== "up")
		await Promise.all(failed.map(endpoint => this.#probe(endpoint, seconds, signal)))
	}

	/**
	 * Probes a node, unless its state is known or being found out.
	 * @param {Endpoint} endpoint
	 * @param {number} seconds
	 * @param {AbortSignal} [done]
	 */
	async #probe(endpoint, seconds, done) {
		const kind = seconds < probeTimeout ? "brief" : "full"
		if (this.size === 1 || endpoint.showsLife || now() - endpoint.probedAt[kind] < probeInterval) return
		endpoint.probedAt[kind] = now()
		await endpoint.get(isCrossOrigin(endpoint.node) ? clientPath : "/healthz", seconds, done)
	}

	/**
	 * Counts a call. A table spreads once it has made some, so a short program talks to one node. A page cannot look whether the
	 * nodes are ready.
	 * @param {string} cluster
	 */
	isDueToSpread(cluster) {
		this.#calls++
		if (this.size === 1 || globalThis.location) return false
		this.#spreadAt ??= now() + spreadAfter
		return this.#calls > spreadCalls && now() > this.#spreadAt && !["", "*"].includes(cluster)
	}

	/**
	 * Moves to a random one of the nearest nodes. After the first time, it only leaves a far one.
	 * @param {string} cluster
	 * @param {number} elapsed the time of the call that does this, which is at least one round trip
	 * @param {AbortSignal} [signal]
	 */
	async spread(cluster, elapsed, signal) {
		this.#spreadAt = Infinity
		const before = this.current
		// The call does not wait for a node that cannot be near. Two dials and three requests take up to nine round trips.
		const until = now() + Math.min(9 * elapsed + spreadSlack, spreadTimeout)
		const roundTrips = await Promise.all(this.#urls.map(node => this.endpoints[node].roundTrip(cluster, until, signal)))

		const limit = 2 * Math.min(...roundTrips) + 0.002
		const near = this.#urls.filter((_, i) => roundTrips[i] < limit)
		const stays = this.#hasSpread && near.includes(before)
		if (near.length > 0 && !stays && this.current === before) this.current = near[Math.floor(Math.random() * near.length)]
		this.#hasSpread = true
	}
}

/** Aborts one attempt if it hears nothing for too long, or if its node is silent and it may go elsewhere. */
class Watchdog {
	hasFired = false
	#balancer
	#endpoint
	#control
	#mayLeave
	#isWatch

	/**
	 * @param {Balancer} balancer
	 * @param {Endpoint} endpoint
	 * @param {Control} control
	 * @param {{mayLeave: boolean, isWatch: boolean}} attempt
	 */
	constructor(balancer, endpoint, control, { mayLeave, isWatch }) {
		this.#balancer = balancer
		this.#endpoint = endpoint
		this.#control = control
		this.#mayLeave = mayLeave
		this.#isWatch = isWatch
	}

	/**
	 * Waits for the next thing that the node sends.
	 * @template T
	 * @param {number} seconds
	 * @param {Promise<T>} promise
	 */
	async within(seconds, promise) {
		const until = now() + seconds
		/** @param {number} step */
		const schedule = step => {
			const left = until - now()
			return left > step ? after(step, check) : after(Math.max(0, left), () => this.#fire(`timed out after ${seconds.toFixed(1)} s`))
		}
		const check = () => {
			if (this.#mayLeave && this.#balancer.shouldLeave(this.#endpoint)) return this.#fire("the node is silent")
			if (this.#isWatch && this.#balancer.shouldMoveWatch(this.#endpoint)) return this.#fire("the node is sick")
			this.#balancer.probeFor(this.#endpoint, this.#control.signal)
			timer = schedule(probeAfter / 2)
		}

		let timer = schedule(probeAfter)
		try {
			return await promise
		} finally {
			clearTimeout(timer)
		}
	}

	/**
	 * Returns a whole body. It does without chunksOf, whose generator and timers would weigh on each short call.
	 * @param {Reply} response
	 * @param {number} seconds for each chunk
	 */
	async bodyOf(response, seconds) {
		const chunks = []
		let size = 0
		for (;;) {
			const chunk = await (response.hasArrived ? response.read() : this.within(seconds, response.read()))
			if (!chunk) break

			this.#endpoint.heardAt = now()
			size += chunk.length
			if (size > maxBytes) throw new Error(tooLong.detail)
			chunks.push(chunk)
		}

		this.#control.abort()
		return joined(chunks, size)
	}

	/**
	 * Yields a body as it comes.
	 * @param {Reply} response
	 * @param {number} seconds for each chunk
	 */
	async *chunksOf(response, seconds) {
		try {
			for (;;) {
				const chunk = await this.within(seconds, response.read())
				if (!chunk) return
				this.#endpoint.heardAt = now()
				yield chunk
			}
		} finally {
			this.#control.abort()
		}
	}

	/** @param {string} reason */
	#fire(reason) {
		this.hasFired = true
		this.#control.abort(new Error(reason))
	}
}

const probeAfter = 1 // seconds that a request hears nothing before its node is probed
const probeTimeout = 2 // seconds after which a node that has not answered a probe is silent
const probeInterval = 2.4 // least seconds from one probe of a node to the next
const avoidFailed = 10 // seconds for which new calls prefer other nodes to one that has failed a request
const avoidSick = 60 // the same for one that was silent, or has said that the cluster bypasses it
const spreadCalls = 5 // After so many calls, a table picks a node at random.
const spreadAfter = 1 // least seconds from its first call until then
const spreadTimeout = 0.5 // most seconds that this call spends on measuring round trips
const spreadSlack = 0.1 // seconds for the handshakes with all nodes, beyond the round trips
const maxOverdue = 4 // attempts that a call keeps open; only a watch or a lookup waits for more turns than that
const dialTimeout = 10 // seconds after which Node gives up a dial
const cleanupTimeout = 5 // seconds for each step of giving up a lock
const quickestRestart = 4 // seconds, of a whole cluster; after these, Node needs a new connection anyway
const superseded = new Error("another attempt has taken its place")
const browserConnections = 6 // to one server; further requests queue
const clientPath = "/client/dht.js" // Pages of other origins may read it without a token, unlike /healthz.
const getReady = { method: "GET", path: "/readyz" }
const noQuorum = "nodes_missing" // the code by which a node says so
const longPoll = 50 // seconds; many proxies end a request after 60
const longestFetch = 240 // seconds; Node and browsers end a request after 300
const elsewhere = 421 // status of a node that is in another cluster, and has done nothing
const atomicPath = "/db?atomic"
const getRing = { method: "GET", path: "/dht/ring", headers: { Accept: "application/json" } }
const idempotencyLevel = 5 // the feature level that brings transactions and idempotency keys
const levelTTL = 10 // seconds for which a level that is too low is believed
const needsUpgrade = `needs feature level ${idempotencyLevel}: upgrade all nodes`
const maxRetryAge = 120 // seconds; the cluster forgets an idempotency key after 300
const silence = 45 // seconds that a feed may be silent; a node sends a line every 15
const resumeTimeout = 15 // least seconds for a node to resume a watch, or to find that the quorum is lost
const maxBytes = 193 << 20 // of a line or a whole body; no node sends more
// Takes the place of a longer line, and of all after it.
const tooLong = { status: 0, ended: true, detail: `the response is longer than the limit of ${maxBytes >> 20} MiB` }
const partLines = 1000 // most operations of a batch in one request
const partBytes = 512 << 10 // a request of a batch that is larger takes no further operation
const lineFeed = 10
const ndjson = "application/x-ndjson"
const bytesType = "application/octet-stream"
const nothing = new Uint8Array()
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true }) // keeps a byte-order mark, which is part of a value
const untrusted = /UNABLE_TO_(VERIFY|GET_ISSUER)|SELF_SIGNED/ // codes of Node's errors
const unreachable = /TIMEDOUT|TIMEOUT|UNREACH|HOSTDOWN/ // Nothing came from the other machine, not even a refusal.

/** @type {{[name: string]: string | undefined}} */
const environment = /** @type {any} */ (globalThis).process?.env ?? {} // of Node

/** @param {Request} request */
const isRead = ({ method, operations }) =>
	operations?.every(({ op }) => op === "get" || op === "check") ?? (method === "GET" || method === "get")

/**
 * Reports whether a request may be sent again although it may have taken effect.
 * @param {Request} request
 */
const mayRepeat = request => isRead(request) || request.idempotent === true || Boolean(request.idempotencyKey)

/** @param {string} node */
const isCrossOrigin = node => Boolean(globalThis.location) && new URL(node).origin !== globalThis.location.origin

/** @param {Level} known */
const hasIdempotency = ({ level = 0 }) => level >= idempotencyLevel

/** @param {Level} known */
const isTooLow = known => Boolean(known.cluster) && !hasIdempotency(known)

/** Returns a new idempotency key. It must be unique, but need not be secret, so Math.random will do for Node 18. */
function newIdempotencyKey() {
	const parts = globalThis.crypto?.getRandomValues(new Uint32Array(4)) ?? [Date.now(), Math.random(), Math.random()]
	return [...parts].map(part => part.toString(36)).join("-")
}

/**
 * Reports whether a proxy has sent a status that would decide the outcome if a node had sent it. That may be a page to
 * log in, or a 503 for a connection that broke after the write.
 * @param {Reply} response
 */
function isMisleading({ status, headers }) {
	const kind = headers.get("Content-Type") ?? ""
	const isBusy = kind.startsWith("text/plain") && headers.get("Retry-After") // an older node
	const isOfNode = headers.get("DHT-Served-By") !== null || headers.get("DHT-Error") || kind.startsWith(ndjson) || isBusy
	return !isOfNode && (isOK(status) || status === 304 || status === 503)
}

/** @param {number} status */
const isOK = status => status >= 200 && status < 300

/**
 * Returns headers that the client makes up, in front of those of a response.
 * @param {{[name: string]: string | undefined}} own
 * @param {Fields} [others]
 * @returns {Fields}
 */
const fieldsOf = (own, others) => ({ get: name => own[name] ?? others?.get(name) ?? null })

/**
 * Returns the chunks in an array that has its buffer to itself.
 * @param {Uint8Array[]} chunks
 * @param {number} size
 */
function joined(chunks, size) {
	const bytes = new Uint8Array(size)
	let offset = 0
	for (const chunk of chunks) {
		bytes.set(chunk, offset)
		offset += chunk.length
	}
	return bytes
}

/**
 * Returns the status that a response stands for.
 * @param {Reply} response
 */
function statusOf({ status, headers }) {
	// A node says this when it closes a Go client's connection, which a proxy may share.
	const isDismissal = status === 408 && headers.get("DHT-Error") === "unavailable"
	return isDismissal ? 503 : status
}

/** @type {Transport} */
async function sendByFetch(node, { method, path, headers, body, mayResend }, control) {
	const response = await fetch(node + path, {
		method, headers: new Headers(headers), body: /** @type {BodyInit | undefined} */ (body), signal: control.signal,
		cache: "no-store", redirect: "manual", // A page to log in is no success.
		...(!mayResend && withoutResend(body)),
	})

	const status = response.type === "opaqueredirect" ? 303 : response.status
	const reader = response.body?.getReader()
	return { status, headers: response.headers, read: async () => (await reader?.read())?.value }
}

/**
 * Returns the options that keep fetch from sending a request again by itself when its connection breaks.
 * @param {Uint8Array} [body]
 * @returns {RequestInit}
 */
function withoutResend(body) {
	// Deno resends any request whose body it can copy, but it streams a Blob. Nodes refuse even an empty one for an add
	// or a renewal.
	if ("Deno" in globalThis && body) return { body: new Blob([/** @type {BlobPart} */ (body)]) }
	// Bun resends on a reused connection. This makes it take a new one, and is the default elsewhere.
	return { keepalive: false }
}

/**
 * Reports whether a request has failed before it was sent. Browsers do not tell.
 * @param {any} error
 * @param {Request} request
 */
function isOfConnecting(error, request) {
	const { syscall, code } = error.errors?.[0] ?? error // Node tries several addresses of a name.
	const handshake = /CERT|CONNECT_TIMEOUT|INVALID_CA|INVALID_PURPOSE|WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG/
	const isBlocked = error.message === "bad port" // fetch refuses the ports of some other protocols
	// Bun and Deno name no system call. If they may resend the request, what has failed may be their own second attempt.
	const isOfBun = ["ConnectionRefused", "FailedToOpenSocket"].includes(code)
	const isOfDeno = /client error \(Connect\)/.test(error.message) && request.body !== undefined
	if ((isOfBun || isOfDeno) && !mayRepeat(request)) return true
	return syscall === "connect" || syscall === "getaddrinfo" || handshake.test(code) || untrusted.test(code) || isBlocked
}

/**
 * Waits until a node accepts or refuses a connection, or the signal aborts. Node's fetch goes on dialling after an abort, which
 * holds up the program's exit. So a brief probe first tries a socket that it can close, and sends nothing on it.
 * @param {string} node
 * @param {AbortSignal} signal
 */
async function awaitReachable(node, signal) {
	if (globalThis.location || "Bun" in globalThis || "Deno" in globalThis) return
	const { protocol, hostname, port } = new URL(node)
	const [library, usualPort] = protocol === "https:" ? ["node:tls", 443] : ["node:net", 80]
	const sockets = /** @type {any} */ (globalThis).process?.getBuiltinModule?.(library) // from Node 20.16
	if (!sockets) return

	const socket = sockets.connect({ host: hostname.replace(/^\[|\]$/g, ""), port: Number(port || usualPort) })
	await new Promise(resolve => {
		socket.on(socket.encrypted ? "secureConnect" : "connect", resolve).on("error", resolve)
		signal.addEventListener("abort", resolve)
	})
	socket.destroy()
}

/** @type {Map<string, number>} */
const reserved = new Map() // connections of long polls and watches, by origin

/** @type {Map<string, number>} */
const inFlight = new Map() // all requests of a page, by origin

/**
 * @param {Map<string, number>} counts
 * @param {string} node
 */
const countOf = (counts, node) => counts.get(new URL(node).origin) ?? 0

/**
 * Counts a request to a node until `done` aborts.
 * @param {Map<string, number>} counts
 * @param {string} node
 * @param {AbortSignal} done
 */
function countUntil(counts, node, done) {
	const { origin } = new URL(node)
	counts.set(origin, countOf(counts, node) + 1)
	done.addEventListener("abort", () => counts.set(origin, countOf(counts, node) - 1))
}

/**
 * Reports whether a request may keep a connection until `done` aborts. A browser opens six to each server. If
 * long polls and watches had them all, not even a lock could be released. So from the fourth on, they poll.
 * @param {string} node
 * @param {AbortSignal} done
 */
function reserveConnection(node, done) {
	if (!globalThis.location) return true
	if (countOf(reserved, node) >= browserConnections / 2) return false
	countUntil(reserved, node, done)
	return true
}

/** @type {WeakMap<AbortSignal, {callbacks: Set<() => void>, listener: () => void}>} */
const listeners = new WeakMap()

/**
 * Calls back when a signal aborts, unless the returned function is called first. All calls with one signal share a listener,
 * because Node takes more than ten for a leak, and warns.
 * @param {AbortSignal | undefined} signal
 * @param {() => void} callBack
 */
function whenAborted(signal, callBack) {
	if (!signal) return () => {}
	const { callbacks, listener } = listeners.get(signal) ?? newListener()
	listeners.set(signal, { callbacks, listener })

	if (callbacks.size === 0) signal.addEventListener("abort", listener)
	callbacks.add(callBack)
	return () => {
		callbacks.delete(callBack)
		if (callbacks.size === 0) signal.removeEventListener("abort", listener)
	}
}

function newListener() {
	/** @type {Set<() => void>} */
	const callbacks = new Set()
	return { callbacks, listener: () => callbacks.forEach(callBack => callBack()) }
}

const day = 24 * 3600

/**
 * Calls back after some seconds, or after 24 days. setTimeout would take a longer time for none.
 * @param {number} seconds
 * @param {() => void} callBack
 */
const after = (seconds, callBack) => setTimeout(callBack, Math.min(seconds, 24 * day) * 1000)

/**
 * Does the same, but counts the time in steps, so that a pause or a busy event loop cannot use it all up. They are no fault of
 * the node whose response waits to be read.
 * @param {number} seconds
 * @param {() => void} callBack
 */
function afterRunning(seconds, callBack) {
	let steps = 8
	const timer = setInterval(() => {
		if (--steps > 0) return
		clearInterval(timer)
		callBack()
	}, Math.min(seconds / steps, 24 * day) * 1000)
	return timer
}

/** Returns a time in seconds that no clock can move. */
const now = () => performance.now() / 1000

/**
 * Returns a function that tells the seconds since this call. The monotonic clock stops while a machine sleeps, and
 * the wall clock can be set back, so it reads both.
 */
function stopwatch() {
	const monotonic = now()
	const wall = Date.now()
	return () => Math.max(now() - monotonic, (Date.now() - wall) / 1000)
}

/**
 * Returns how long one request may wait.
 * @param {number} moment
 */
const secondsUntil = (moment, longest = longPoll) => Math.max(0, Math.min(longest, Math.ceil(moment - now())))

/**
 * Waits for some seconds, or until the signal aborts.
 * @param {number} seconds
 * @param {AbortSignal} [signal]
 */
function sleep(seconds, signal) {
	return /** @type {Promise<void>} */ (new Promise(resolve => {
		const end = () => {
			clearTimeout(timer)
			stopListening() // A lock sleeps often, with the same signal.
			resolve()
		}
		const timer = after(signal?.aborted ? 0 : seconds, end)
		const stopListening = whenAborted(signal, end)
	}))
}

/**
 * Waits for a random time, so that clients that lose a node together come back one by one.
 * @param {AbortSignal} [signal]
 */
const backOff = signal => sleep(0.1 + Math.random() / 5, signal)

/**
 * Keeps a loop from spinning if a proxy answers at once instead of letting the request wait.
 * @param {number} begun
 * @param {AbortSignal} [signal]
 */
const pauseSince = (begun, signal) => sleep(Math.max(0, begun + 0.2 - now()), signal)

/**
 * Reports whether two records of a key are the same. If a proxy has removed their versions, the values tell.
 * @param {Record | null} a
 * @param {Record | null} b
 */
const isSame = (a, b) => a?.version === b?.version && (a?.version !== 0 || String(a.bytes) === String(b?.bytes))

// Arguments. Each kind has one rule here, which all methods apply before they send anything. A rule takes all that has
// one meaning, such as the digits of a number as text, and refuses the rest.

/** The options of each call, and the fields of an operation, each with its rule. */
const rules = {
	table: { token: tokenOf, timeout: timeoutOf, retryAllWrites: Boolean },
	put: { ttl: putTTLOf, version: ifMatchOf, absent: Boolean, wait: waitOf, mediaType: headerOf, idempotencyKey: idempotencyKeyOf, signal: signalOf },
	add: { min: boundOf, max: boundOf, ttl: ttlOf, idempotencyKey: idempotencyKeyOf, signal: signalOf },
	delete: { version: ifMatchOf, idempotencyKey: idempotencyKeyOf, signal: signalOf },
	renew: { version: ifMatchOf, timeout: timeoutOf, signal: signalOf },
	wait: { timeout: longWaitOf, signal: signalOf },
	lock: { ttl: lockTTLOf, wait: longWaitOf, signal: signalOf },
	keys: { after: boundaryOf, before: boundaryOf, reverse: switchOf, delimiter: boundaryOf, limit: limitOf, signal: signalOf },
	records: { after: boundaryOf, before: boundaryOf, reverse: switchOf, limit: limitOf, signal: signalOf },
	atomic: { idempotencyKey: idempotencyKeyOf, signal: signalOf },
	follow: { onWait: callbackOf, signal: signalOf },
	watch: { since: sinceOf, onWait: callbackOf, signal: signalOf },
	abortable: { signal: signalOf },
	// What a value and a ttl may be depends on op, so operationOf checks them.
	operation: { op: String, key: keyOf, value: asIs, ttl: asIs, version: ifMatchOf, absent: Boolean, mediaType: headerOf, by: integerOf, min: boundOf, max: boundOf },
}

/**
 * Applies its rule to each option that is not undefined. It refuses all other options, because a value with a mistyped
 * ttl would stay for ever.
 * @template {{[name: string]: (argument: any, name: string) => unknown}} Rules
 * @param {Rules} known
 * @param {any} options
 * @returns {{[Name in keyof Rules]?: ReturnType<Rules[Name]>}}
 */
function checked(known, options) {
	const names = Object.keys(known)
	const hidesContent = options instanceof Date || options instanceof Promise || (options instanceof Map && options.size > 0)
	const unknown = Object(options) !== options || hidesContent ? [options] : Object.keys(options).filter(name => !names.includes(name))
	if (unknown.length > 0) {
		const name = typeof options === "string" ? "a string" : String(unknown[0]) // It may be a token.
		throw new TypeError(`${name} is not an option: give an object with any of ${names.join(", ")}`)
	}

	if (options instanceof AbortSignal) warn(bareSignal)
	const given = names.filter(name => options[name] !== undefined)
	return /** @type {any} */ (Object.fromEntries(given.map(name => [name, known[name](options[name], name)])))
}

/**
 * Returns the only option of get, count and batch. Programs pass them anything, as the index in keys.map(get). So other
 * options get a warning, and are refused only if the result would be wrong without them.
 * @param {string} call
 * @param {any} options
 * @param {string[]} refused
 */
function signalOnly(call, options, refused = []) {
	if (Object(options) !== options) return undefined
	if (options instanceof AbortSignal) warn(bareSignal)
	for (const name of Object.keys(options)) {
		if (name === "signal" || !options[name]) continue
		if (refused.includes(name)) throw new TypeError(`${name} is not an option of ${call}, which takes only signal`)
		warn(`${call} ignores the option ${name}: it takes only signal`)
	}
	return signalOf(options.signal)
}

/**
 * An Op that has been checked. Integers are their digits, and the version is the header If-Match.
 * @typedef {{
 *     op: string, key: string, value?: string | Uint8Array, ttl?: number | "keep", version?: string, absent?: boolean,
 *     mediaType?: string, by?: string, min?: string, max?: string,
 * }} Operation
 */

/**
 * @param {Op} given
 * @returns {Operation}
 */
function operationOf(given) {
	const { op, key, value, ttl, ...fields } = checked(rules.operation, given)
	const operation = { ...fields, op: String(op), key: keyOf(key) }
	if (op === "add") {
		if (value !== undefined) throw new TypeError("an add takes no value: give by")
		return { by: "1", ...operation, ttl: ttlOf(ttl) }
	}
	if (fields.by || fields.min || fields.max) throw new TypeError('by, min and max need op: "add"')
	if (op !== "put") return { ...operation, ttl: ttlOf(ttl || null) }
	// Operations are often made from the rows of a table, where an empty cell means no ttl.
	return { ...operation, value: "value" in given ? checkValue(value) : "", ttl: putTTLOf(ttl === "" ? null : ttl) }
}

/**
 * Checks an operation of a batch. It refuses a write that the batch's options were meant to change.
 * @param {Op} given
 * @param {any} options
 */
function batchOperationOf(given, options) {
	const operation = operationOf(given)
	const { op, key, ttl } = operation
	if (ttl === "keep") pathOf(key) // It is sent alone.
	if (op !== "put" && op !== "add" && op !== "delete") return operation
	/** @param {string} name */
	const isIgnored = name => ![undefined, null, false, ""].includes(options?.[name]) && Reflect.get(given, name) === undefined
	const ofAll = ["idempotencyKey", "atomic"].find(isIgnored)
	if (ofAll) throw new TypeError(`${ofAll} is not an option of batch, whose operations take effect one by one: use atomic()`)
	const ofEach = Object.keys(rules[op]).find(name => name in rules.operation && isIgnored(name))
	if (ofEach) throw new TypeError(`${ofEach} is not an option of batch: give it in each operation`)
	return operation
}

/** @type {Set<string>} */
const warnings = new Set()
const bareSignal = "a signal in place of the options is ignored: give { signal }"

/**
 * Says once that an argument may not do what the caller has meant.
 * @param {string} message
 */
function warn(message) {
	if (warnings.has(message) || warnings.size >= 100) return
	warnings.add(message)
	console.warn(`pipelinedht: ${message}`)
}

/**
 * Returns the URLs of the nodes that were given to a Table.
 * @param {any} nodes
 */
function urlsOf(nodes) {
	/** @type {unknown[]} */
	let given = typeof nodes === "string" || !nodes?.[Symbol.iterator] ? [nodes] : [...nodes]
	const isEmptyObject = nodes?.constructor === Object && given[0] === nodes && Object.keys(nodes).length === 0
	if (nodes === "" || nodes === false || isEmptyObject || given.length === 0) {
		const usual = globalThis.location?.origin ?? (environment.DHT_ADDR?.trim() || "localhost:9876")
		given = usual.split(/[\s,]+/).filter(Boolean)
	}

	const addresses = given.map(node => {
		if (typeof node === "string" || node instanceof URL) return String(node).trim()
		throw new TypeError('the nodes are strings or URLs, and options follow them: new Table(["a:9876"], options)')
	})

	// If one address has https://, no node gets the token without TLS.
	const hasCA = Boolean(environment.DHT_CA?.trim())
	const isSecure = addresses.some(address => (address.includes("://") ? /^https:/i.test(address) : hasCA))
	return [...new Set(addresses.map(address => {
		if (/^(\w+:\/\/)?[^/]*@/.test(address)) {
			throw new TypeError("an address has a user or a password: pass the token as the option token or in DHT_TOKEN")
		}
		const complete = address.includes(":") ? address : /^\d+$/.test(address) ? `localhost:${address}` : `${address}:9876`
		const url = (isSecure ? "https://" : "http://") + complete.replace(/^https?:\/\/|\/$/gi, "")
		try {
			new URL(url)
		} catch {
			throw new TypeError(`"${address}" is not an address: give host:port or https://host:port`)
		}
		return url
	}))]
}

/** @type {{[unit: string]: number}} */
const units = { ns: 1e-9, us: 1e-6, "\u00b5s": 1e-6, ms: 0.001, s: 1, m: 60, h: 3600, d: day }

/** @param {unknown} argument */
function asIs(argument) {
	return argument
}

/**
 * Returns the text of an object, such as a Buffer or a library's decimal, and anything else as it is.
 * @param {unknown} argument
 */
const primitiveOf = argument => (Object(argument) === argument ? String(argument) : argument)

/**
 * @param {unknown} argument
 * @param {string} name
 */
function secondsOf(argument, name) {
	const duration = primitiveOf(argument)
	let seconds = typeof duration === "number" || typeof duration === "bigint" ? Number(duration) : NaN
	const text = typeof duration === "string" ? duration.trim().replace(/^\+(?=.)/, "") : ""
	if (text) {
		const parts = [...text.matchAll(/([\d.]+)([^\d.]+)/gy)]
		const hasUnits = parts.map(([part]) => part).join("") === text
		seconds = hasUnits ? parts.reduce((sum, [, number, unit]) => sum + Number(number) * units[unit], 0) : Number(text)
	}
	if (Number.isNaN(seconds)) throw new TypeError(`${name} is ${shown(argument)}: give seconds, or a text such as "30s" or "15m"`)
	return seconds
}

/**
 * Returns seconds, or undefined for no expiry. The node refuses 0, which may mean never or at once.
 * @param {any} ttl
 */
function ttlOf(ttl) {
	const seconds = [undefined, null, false, "none"].includes(ttl) ? Infinity : secondsOf(ttl, "ttl")
	return seconds === Infinity ? undefined : seconds
}

/** @param {unknown} ttl */
function putTTLOf(ttl) {
	return ttl === "keep" ? "keep" : ttlOf(ttl)
}

/** @param {unknown} ttl */
function lockTTLOf(ttl) {
	const seconds = ttlOf(ttl)
	if (seconds === undefined) throw new TypeError(`ttl is ${shown(ttl)}, but a lock must expire if its holder dies: give seconds`)
	return seconds
}

/**
 * Returns the seconds of a wait. false means not to wait.
 * @param {any} wait
 * @param {string} name
 */
function waitOf(wait, name) {
	if (wait === true) warn(`${name}: true means 1 second, not for ever: give seconds, or Infinity`)
	return [true, false, null, ""].includes(wait) ? Number(wait) : secondsOf(wait, name)
}

/**
 * Returns the seconds of a wait that has no end by default.
 * @param {unknown} wait
 * @param {string} name
 */
function longWaitOf(wait, name) {
	if (wait === null) warn(`${name}: null means 0 seconds, not for ever: give 0, or Infinity`)
	return waitOf(wait, name)
}

/**
 * Returns seconds, or undefined for the default.
 * @param {any} timeout
 */
function timeoutOf(timeout) {
	return [false, null, ""].includes(timeout) ? undefined : waitOf(timeout, "timeout")
}

/**
 * Returns the digits of an integer. A number beyond 2^53 is refused, because it has been rounded.
 * @param {unknown} argument
 * @param {string} name
 */
function integerOf(argument, name) {
	const number = primitiveOf(argument)
	const isExact = typeof number === "string" ? /^\s*[+-]?\d+\s*$/.test(number) : typeof number === "bigint" || Number.isSafeInteger(number)
	if (!isExact) throw new TypeError(`${name} is ${shown(argument)}: give an integer, and beyond 2^53 a bigint`)
	return String(BigInt(/** @type {string | number | bigint} */ (number)))
}

/**
 * Returns the digits of a bound. It is not stored, so it may be a round number such as 1e18.
 * @param {any} bound
 * @param {string} name
 */
function boundOf(bound, name) {
	return integerOf(Number.isInteger(bound) ? BigInt(bound) : bound, name)
}

/** @param {unknown} limit */
function limitOf(limit) {
	return Number(limit === Infinity || limit === true ? limit : boundOf(limit, "limit"))
}

/**
 * Returns the header If-Match for a version, which may have come back from a form or as an ETag.
 * @param {unknown} version
 */
function ifMatchOf(version) {
	if (typeof version === "number") return `"${Number.isSafeInteger(version) ? version : 0}"` // No value has the version 0.
	const text = typeof version === "string" ? latin1Of(bytesOf(headerOf(version, "version"))) : ""
	// An empty one is refused: it may mean no condition, or one that never holds.
	if (!text) return `"${integerOf(version, "version")}"`
	return text === "*" || text.endsWith('"') ? text : `"${text}"`
}

/** @param {any} seen */
function versionSeen(seen) {
	if (typeof seen !== "object" || seen instanceof Promise) throw new TypeError("the version of seen is missing: give a record, or null")
	return ifMatchOf(seen.version || 0)
}

/**
 * Returns the text for a header, without what a saved file leaves around it: a byte-order mark, CR, white space.
 * @param {unknown} argument
 * @param {string} name
 */
function headerOf(argument, name) {
	const text = String(argument || "").trim()
	if (text.startsWith("[object ")) throw new TypeError(`${name} is an object: give a string`)
	// The error of fetch would quote the text, which may be a secret.
	if (/[\0-\x08\n-\x1f\x7f]/.test(text)) throw new TypeError(`${name} has a line break or another control character`)
	return text
}

/** @param {unknown} token */
function tokenOf(token) {
	return latin1Of(bytesOf(headerOf(token, "the token"))) // so that fetch sends UTF-8
}

/**
 * HTTP would drop space at the ends of an idempotency key, so that two became one.
 * @param {unknown} text
 */
function idempotencyKeyOf(text) {
	if (typeof text === "string" && /^[!-~]([ -~]{0,253}[!-~])?$/.test(text)) return text
	throw new TypeError("idempotencyKey: give a string of 1 to 255 printable ASCII characters, such as a UUID")
}

/**
 * @param {any} signal
 * @returns {AbortSignal | undefined}
 */
function signalOf(signal) {
	if (signal && !signal.throwIfAborted) throw new TypeError("signal is no AbortSignal: give the signal of an AbortController")
	return signal || undefined
}

/**
 * @param {unknown} callback
 * @param {string} name
 */
function callbackOf(callback, name) {
	if (typeof callback !== "function") throw new TypeError(`${name} is ${shown(callback)}: give a function`)
	return callback
}

/** @param {unknown} key */
function keyOf(key) {
	if (typeof key !== "string" && !(key instanceof String)) throw new TypeError(`a key or prefix is ${shown(key)}: give a string`)
	if (/(?![\udc80-\udcff])\p{Surrogate}/u.test(String(key))) throw new TypeError("a key has half of a surrogate pair: use toWellFormed()")
	return String(key)
}

/**
 * 0 is refused, because it may mean the prefix "0" or all keys.
 * @param {unknown} prefix
 */
function prefixOf(prefix) {
	return prefix === null || prefix === false ? "" : keyOf(prefix)
}

/** @param {unknown} isOn */
function switchOf(isOn) {
	return isOn ? "true" : ""
}

/** @param {unknown} since */
function sinceOf(since) {
	if (since === null || typeof since === "string") return since ?? ""
	throw new TypeError(`since is ${shown(since)}: give the id of a "synced" event, or "now"`)
}

/** @param {unknown} text a delimiter, or a bound of a listing */
function boundaryOf(text) {
	return keyOf(text || "")
}

/** @param {unknown} argument */
const shown = argument => (typeof argument === "string" ? JSON.stringify(argument) : String(argument))

/** @param {unknown} value */
function checkValue(value) {
	if (typeof value !== "string" && !(value instanceof Uint8Array)) {
		throw new TypeError("a value is a string or a Uint8Array: use JSON.stringify for anything else")
	}
	if (typeof value === "string" && /\p{Surrogate}/u.test(value)) {
		throw new TypeError("a value has half of a surrogate pair, which UTF-8 cannot store: use toWellFormed()")
	}
	return value
}

/** @param {unknown} value */
function bytesOf(value) {
	const checked = checkValue(value)
	return typeof checked === "string" ? new TextEncoder().encode(checked) : checked
}

/**
 * Percent-encodes a key.
 * @param {string} key
 */
function escapeKey(key) {
	return keyOf(key).replace(/[\udc80-\udcff]|[^\udc80-\udcff]+/gu, text => {
		const byte = text.charCodeAt(0) - 0xdc00
		return byte >= 0x80 && byte <= 0xff ? "%" + byte.toString(16) : encodeURIComponent(text)
	})
}

const plainKey = /^[\w-]+(\/[\w-]+)*$/ // It needs no escape.

/** @param {string} key */
function pathOf(key) {
	if (typeof key === "string" && plainKey.test(key)) return "/db/" + key
	if (key === "." || key === "..") throw new TypeError(`fetch cannot ask for the key ${key}: use a batch`)
	// Some proxies refuse %2F. But without it, a path is shortened if a part is empty, "." or "..".
	const isOdd = /(^|\/)(\.{0,2}\/|\.{1,2}$)/.test(key)
	return "/db/" + (isOdd ? escapeKey(key) : escapeKey(key).replaceAll("%2F", "/"))
}

/** @param {{[name: string]: string | undefined}} parameters */
const queryOf = parameters =>
	"?" + Object.entries(parameters).flatMap(([name, text]) => (text ? `${name}=${escapeKey(text)}` : [])).join("&")

/**
 * @param {string} [version]
 * @param {boolean} [absent]
 * @returns {{[name: string]: string}}
 */
const conditionOf = (version, absent) => ({
	...(version !== undefined && { "If-Match": version }),
	...(absent && { "If-None-Match": "*" }),
})

// The lines of listings, watches and batches.

/** @param {string} text has a character for each byte */
function bytesOfLatin1(text) {
	const bytes = new Uint8Array(text.length)
	for (let i = 0; i < bytes.length; i++) bytes[i] = text.charCodeAt(i)
	return bytes
}

/** @param {Uint8Array} bytes */
function latin1Of(bytes) {
	let text = ""
	for (let i = 0; i < bytes.length; i += 4096) text += Reflect.apply(String.fromCharCode, null, bytes.subarray(i, i + 4096))
	return text
}

/**
 * Returns a key from a line of JSON. What is not UTF-8 is in base64 there.
 * @param {any} line
 * @param {string} name
 * @returns {string}
 */
function textOf(line, name) {
	if (name in line) return line[name]
	const sequence = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\x80-\xff]/g
	return atob(line[name + "64"]).replace(sequence, character => {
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
	const value = "value" in line ? bytesOf(line.value) : bytesOfLatin1(atob(line.value64))
	return new Record(textOf(line, "key"), value, Number(line.etag), line.ttl, line.type ?? bytesType)
}

/**
 * @param {any} line
 * @returns {WatchEvent}
 */
function eventOf(line) {
	const { event: kind, partition, id = "" } = line
	const key = kind === "put" || kind === "delete" ? textOf(line, "key") : ""
	return { kind, key, record: kind === "put" ? recordOf(line) : undefined, partition, id }
}

/**
 * Returns the line of a batch. JSON.stringify cannot write the integers of an add.
 * @param {Operation} operation
 */
function lineOf({ op, key, value, ttl, version, absent, mediaType, by, min, max }) {
	const keyBytes = escapeKey(key).replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16)))
	const fields = {
		op: JSON.stringify(op),
		key64: `"${btoa(keyBytes)}"`,
		...(by && { by }),
		...(min && { min }),
		...(max && { max }),
		...(typeof ttl === "number" && { ttl: ttl > 0 ? Math.ceil(ttl) : -1 }), // 0 would never expire. -1 is refused.
		...(ttl === "keep" && { ttl: '"keep"' }),
		...(mediaType && { type: JSON.stringify(mediaType) }),
		...(version && { "if-match": JSON.stringify(version) }),
		...(absent && { "if-none-match": '"*"' }),
		...(value !== undefined && valueFieldOf(bytesOf(value))),
	}
	return `{${Object.entries(fields).map(([name, json]) => `"${name}":${json}`).join(",")}}\n`
}

/**
 * Returns a value as text or in base64, whichever is shorter, since a transaction's body has a limit.
 * @param {Uint8Array} bytes
 */
function valueFieldOf(bytes) {
	if (bytes.length <= 1 << 20) { // No transaction has more, and escapes can make text six times as long.
		const text = utf8.decode(bytes) // It has U+FFFD for what is not UTF-8.
		const value = JSON.stringify(text)
		if (!text.includes("\ufffd") && value.length - text.length <= bytes.length / 3) return { value }
	}
	return { value64: `"${btoa(latin1Of(bytes))}"` }
}

/**
 * Returns the request for operations that succeed or fail together.
 * @param {string} path
 * @param {Operation[]} operations
 * @param {AbortSignal} [signal]
 * @returns {Request}
 */
function linesRequest(path, operations, signal) {
	const body = bytesOf(operations.map(lineOf).join(""))
	return { method: "POST", path, headers: { "Content-Type": ndjson }, body, operations, signal }
}

/**
 * Returns a copy of the Map that has its records as properties, too. Otherwise the function of an update that takes it
 * for an object, as in ({ n }) => …, would see no value, and overwrite it.
 * @param {Map<string, Record | null>} read
 */
function withProperties(read) {
	const records = new Map(read)
	for (const [key, record] of read) {
		if (!record) continue
		if (key in records) warn(`in an update, records.${key} is a member of the Map: only records.get("${key}") is that key`)
		else Reflect.set(records, key, record)
	}
	return records
}

/**
 * Returns the operations for what the function of an update has returned.
 * @param {Changes} changes
 * @param {Map<string, Record | null>} read
 * @returns {Op[]}
 */
function operationsOf(changes, read) {
	if (Array.isArray(changes)) return changes
	if (Object(changes) !== changes || (!(changes instanceof Map) && Symbol.iterator in changes)) {
		throw new TypeError("the function of an update returns an object or Map of new values, or an array of operations")
	}
	if ("key" in changes && "op" in changes && !read.has("op") && /^(put|add|delete|get|check)$/.test(String(changes.op))) {
		throw new TypeError("the function of an update has returned one operation: put it into an array")
	}

	// In { ...records, n: "1" }, the other keys stay as they are.
	const properties = Object.entries(changes).filter(([key, value]) => !value || !Object.is(value, read.get(key)))
	// A Map has properties, too, if the function returns its argument after records.n = "1".
	const entries = changes instanceof Map ? [...new Map([...changes, ...properties])] : properties
	return entries.map(([key, value]) => (value === null ? { op: "delete", key } : { op: "put", key, value }))
}

/**
 * @param {string} key
 * @param {any} line
 */
const foundOf = (key, line) => (line.found === false ? null : recordOf({ ...line, key }))

/** @param {string} digits */
const sumOf = digits => (Number.isSafeInteger(Number(digits)) ? Number(digits) : BigInt(digits))

/**
 * Returns the result of an operation that has succeeded.
 * @param {Operation} operation
 * @param {any} line
 */
function resultOf({ op, key }, line) {
	if (op === "get") return foundOf(key, line)
	if (op === "add") return sumOf(line.value)
	return op === "put" ? Number(line.etag) : op === "check" || line.found !== false
}
