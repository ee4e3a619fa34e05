// The limits on the concurrent requests of a table, each of which takes a connection.

import { TableError } from "./errors.js"
import { atomicPath, writtenKeys } from "./request.js"
import { abortErrorOf, after, now, throwIfAborted, whenAborted } from "./waiting.js"

/** @import { Request } from "./request.js" */

const maxActive = 256 // requests that are not stalled; more would make a near node no faster
const maxPerKey = 192 // The rest is left for other keys.
const maxRequests = 2048 // with the stalled ones; a node takes up to 4,096 connections
const maxStalledBatches = 64 // stalled batches that may release their slot, in addition to the maxPerKey that hold one
const stalledAfter = 1 // seconds
const smallBatchKeys = 32
const batchPath = "/db"
const overloadMemory = 1 // seconds for which a queue remembers that a call gave up
const patienceMargin = 1.25 // A call that has waited this much longer than the calls that gave up has a later deadline.

/**
 * Makes calls wait for their turn. Otherwise Promise.all of ten thousand would open as many connections.
 *
 * A call queues for its keys first, so that the backlog of a hot key holds up no call on another one. A stalled request no longer
 * counts as active: it may be at a frozen node, perhaps behind a balancer, while the next one would succeed. It keeps the places of
 * its keys, or else one locked key would fill all others.
 *
 * Batches, listings and counts also share the places of one key, so that an import leaves room for single calls.
 */
class Queue {
	/** @type {Map<string, Semaphore>} */
	#ofKeys = new Map() // only those that are held
	#active = new Semaphore(maxActive)
	#all = new Semaphore(maxRequests)
	#stalledBatches = new Semaphore(maxStalledBatches)
	/** @type {Map<Request, Set<Semaphore>>} */
	#held = new Map()

	/**
	 * Calls send when it is the request's turn, or throws if the timeout is over before that.
	 * @template T
	 * @param {Request} request
	 * @param {number} timeout
	 * @param {() => Promise<T>} send
	 */
	async run(request, timeout, send) {
		const begun = now()
		const until = begun + timeout
		const { signal } = request
		const writes = writtenKeys(request)
		/** @type {Set<Semaphore>} */
		const held = new Set()
		this.#held.set(request, held)

		let timer
		let waited = 0 // seconds until it was sent
		try {
			for (const name of namesOf(request)) {
				const ofKey = this.#ofKey(name)
				if (!ofKey.tryAcquire() && !(await ofKey.wait(until, signal, writes))) throw timedOutInQueue(request)
				held.add(ofKey)
			}

			// A far node needs more requests at once. So this limit may take only the first quarter of a call's time.
			if (this.#active.tryAcquire() || (await this.#active.wait(begun + timeout / 4, signal, writes))) held.add(this.#active)
			if (!this.#all.tryAcquire() && !(await this.#all.wait(until, signal, writes))) throw timedOutInQueue(request)
			held.add(this.#all)

			waited = now() - begun
			timer = after(stalledAfter, () => held.delete(this.#active) && this.#active.release())
			return await send()
		} finally {
			clearTimeout(timer)
			if (signal?.aborted || now() >= until) held.forEach(semaphore => semaphore.noteTimeout(waited))
			this.release(request)
		}
	}

	/**
	 * Stops counting a request towards any limit.
	 * @param {Request} request
	 */
	release(request) {
		const held = this.#held.get(request)
		this.#held.delete(request)
		held?.forEach(semaphore => semaphore.release())
		held?.clear()
	}

	/**
	 * Notes that a request is late at an address that is still worth trying. A small batch then waits for a key, or for one node
	 * behind a balancer, so the next batch may pass. A large one may just be that much work.
	 *
	 * In an overloaded cluster every batch stalls, and sending more would make them time out. So at most maxStalledBatches release
	 * their slot.
	 * @param {Request} request
	 */
	noteStall(request) {
		const ofBatches = this.#ofKeys.get(batchPath)
		const held = this.#held.get(request)
		if (!ofBatches || !held?.has(ofBatches) || !isSmallBatch(request)) return
		if (!this.#stalledBatches.tryAcquire()) return

		held.add(this.#stalledBatches)
		held.delete(ofBatches)
		ofBatches.release()
	}

	/** @param {string} name */
	#ofKey(name) {
		const semaphore = this.#ofKeys.get(name) ?? new Semaphore(maxPerKey, () => this.#ofKeys.delete(name))
		this.#ofKeys.set(name, semaphore)
		return semaphore
	}
}

/** @param {Request} request */
const isSmallBatch = ({ path, keys }) => path === batchPath && keys !== undefined && keys.length <= smallBatchKeys

/**
 * Returns the names under which a request queues for its keys, in an order without deadlocks.
 * @param {Request} request
 */
function namesOf(request) {
	const { path, deletes, keys = [] } = request
	if (path === atomicPath) return new Set(keys.map(key => `/db/${key}`).sort())
	// A batch has names of its own, since it would otherwise hold up the single calls of all its keys while it waits for one.
	if (isSmallBatch(request)) return new Set([...keys.map(key => `batch ${key}`).sort(), batchPath])

	const query = path.indexOf("?")
	return [deletes ?? (query < 0 ? path : path.slice(0, query))]
}

/** @param {Request} request */
const timedOutInQueue = ({ method, path }) =>
	new TableError(`${method} ${path.slice(0, 200)}: timed out behind other calls, and was not sent: make fewer at once, or use a batch`)

/** A semaphore that serves its waiters in the order of Waiters. */
class Semaphore {
	#limit
	#onIdle
	#holders = 0
	/** @type {Waiters<() => void> | undefined} */
	#waiters

	/**
	 * @param {number} limit
	 * @param {() => void} [onIdle] is called when the last holder has released it
	 */
	constructor(limit, onIdle) {
		this.#limit = limit
		this.#onIdle = onIdle
	}

	tryAcquire() {
		if (this.#holders === this.#limit) return false
		this.#holders++
		return true
	}

	/**
	 * Waits for a holder's place after tryAcquire has failed, and reports whether it has got one in time.
	 * @param {number} until
	 * @param {AbortSignal} [signal]
	 * @param {string[]} [writes] the keys that the call may change
	 * @returns {Promise<boolean>}
	 */
	wait(until, signal, writes) {
		throwIfAborted(signal)
		const waiters = (this.#waiters ??= new Waiters())

		return new Promise((resolve, reject) => {
			/** @param {boolean} hasPlace */
			const leave = hasPlace => {
				if (!hasPlace) waiters.giveUp(admit)
				clearTimeout(timer)
				stopListening()
				if (!hasPlace && signal?.aborted) reject(abortErrorOf(signal))
				else resolve(hasPlace)
			}
			const admit = () => leave(true)
			const timer = after(Math.max(0, until - now()), () => leave(false))
			const stopListening = whenAborted(signal, () => leave(false))
			waiters.add(admit, writes)
		})
	}

	/**
	 * Notes that a holder has run out of time. In a backlog, each timeout frees a place just before the next call's deadline, so
	 * every call can fail without any of them timing out in the queue.
	 * @param {number} waited seconds for which the holder was queued
	 */
	noteTimeout(waited) {
		this.#waiters?.noteTimeout(waited)
	}

	release() {
		const admit = this.#waiters?.take()
		if (admit) return admit()

		this.#holders--
		if (this.#holders === 0) this.#onIdle?.()
	}
}

/**
 * @template T
 * @typedef {{value: T, writes: string[], since: number, older?: Waiter<T>, newer?: Waiter<T>}} Waiter
 */

/**
 * A queue that is first in, first out until its calls time out. Then it serves the newest call first, because in an overload
 * every call would otherwise be sent just before its deadline, and none would succeed. There are two exceptions:
 *
 * - A call with a long deadline must not starve. A signal does not reveal its deadline, so the oldest call goes first once it has
 *   clearly outlasted the calls that gave up.
 * - A write never overtakes an earlier write of the same key.
 * @template T
 */
class Waiters {
	/** @type {Map<T, Waiter<T>>} */
	#all = new Map()
	/** @type {Map<string, Set<Waiter<T>>>} */
	#writers = new Map() // by key, the oldest first
	/** @type {Waiter<T> | undefined} */
	#oldest
	/** @type {Waiter<T> | undefined} */
	#newest
	#timeout = { after: 0, at: -Infinity } // the longest recent wait after which a call gave up, in seconds
	#overloadedUntil = -Infinity

	get size() {
		return this.#all.size
	}

	/**
	 * @param {T} value
	 * @param {string[]} writes the keys that the call may change
	 */
	add(value, writes = []) {
		/** @type {Waiter<T>} */
		const waiter = { value, writes, since: now(), older: this.#newest, newer: undefined }
		if (this.#newest) this.#newest.newer = waiter
		this.#newest = waiter
		this.#oldest ??= waiter

		this.#all.set(value, waiter)
		for (const key of writes) this.#writers.set(key, (this.#writers.get(key) ?? new Set()).add(waiter))
	}

	/** Removes and returns the value whose turn it is, if there is one. */
	take() {
		if (!this.#oldest || !this.#newest) return undefined
		const time = now()
		const mayTimeOut = time < this.#overloadedUntil && time - this.#oldest.since < patienceMargin * this.#timeout.after
		const waiter = mayTimeOut ? this.#firstInWriteOrder(this.#newest) : this.#oldest
		this.#remove(waiter)
		return waiter.value
	}

	/**
	 * Removes a value whose caller has stopped waiting, and reports whether it was still in the queue.
	 * @param {T} value
	 */
	giveUp(value) {
		const waiter = this.#all.get(value)
		if (!waiter) return false
		this.#remove(waiter)
		this.noteTimeout(now() - waiter.since)
		return true
	}

	/** @param {number} waited seconds that a call spent in the queue before it gave up, there or after its turn came */
	noteTimeout(waited) {
		const at = now()
		if (waited >= this.#timeout.after || at > this.#timeout.at + overloadMemory) this.#timeout = { after: waited, at }
		this.#overloadedUntil = at + overloadMemory
	}

	/**
	 * Returns the waiter, or else an earlier write that has to precede it and can go now.
	 * @param {Waiter<T>} waiter
	 */
	#firstInWriteOrder(waiter) {
		for (;;) {
			const firstWriters = waiter.writes.map(key => this.#writers.get(key)?.values().next().value)
			const earlier = firstWriters.find(first => first !== waiter)
			if (!earlier) return waiter
			waiter = earlier
		}
	}

	/** @param {Waiter<T>} waiter */
	#remove(waiter) {
		const { older, newer } = waiter
		if (older) older.newer = newer
		else this.#oldest = newer
		if (newer) newer.older = older
		else this.#newest = older

		this.#all.delete(waiter.value)
		for (const key of waiter.writes) {
			const writers = this.#writers.get(key)
			if (writers?.delete(waiter) && writers.size === 0) this.#writers.delete(key)
		}
	}
}

export { Queue, Semaphore, Waiters }
