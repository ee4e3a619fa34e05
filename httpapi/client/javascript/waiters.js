// The order in which waiting calls are served. docs/internals/overload.md states the rules that all clients share.

import { now } from "./waiting.js"

const timeoutMemory = 1 // seconds for which a queue takes the longest wait that timed out for its calls' timeout
const laterDeadline = 1.25 // A call that has waited this many such timeouts evidently has a later deadline.

/**
 * A call's place in a queue.
 * @template T
 */
class Waiter {
	since = now()
	servedAt = Infinity
	isQueued = true
	wasSkipped = false
	/** @type {Waiter<T> | undefined} */
	older
	/** @type {Waiter<T> | undefined} */
	newer
	#queue

	/**
	 * @param {Waiters<T>} queue
	 * @param {T} value
	 * @param {number} servedBefore calls that the queue has served so far
	 */
	constructor(queue, value, servedBefore) {
		this.#queue = queue
		this.value = value
		this.servedBefore = servedBefore
	}

	/**
	 * Tells the queue that the call has ended, whether or not it was served.
	 * @param {boolean} hasTimedOut
	 */
	end(hasTimedOut) {
		this.#queue.noteEnd(this, hasTimedOut)
	}
}

/**
 * A queue that is first in, first out, but skips calls that can no longer finish. Otherwise an overloaded client would send every
 * call just before its deadline, and none would succeed. A call is skipped if its time left is below a margin: the service time,
 * plus as much again but at most a quarter of the timeout. If all calls have been skipped, the newest goes first.
 *
 * A signal does not reveal its deadline, so the queue estimates the timeout from the calls that gave up, and skips only for a while
 * after that. A fixed pool of workers must not keep the skipping going by itself. So the timeout of a skipped call counts only if
 * more calls wait than were served during its wait.
 * @template T
 */
class Waiters {
	size = 0
	/** @type {Waiter<T> | undefined} */
	#oldest
	/** @type {Waiter<T> | undefined} */
	#oldestUnskipped
	/** @type {Waiter<T> | undefined} */
	#newest
	#served = 0 // calls
	#serviceTime = 0 // moving average of the seconds from leaving the queue to finishing
	#timeout = 0 // in seconds
	#timeoutSeenAt = -Infinity
	#skipsUntil = -Infinity

	/** @param {T} value */
	add(value) {
		const waiter = new Waiter(this, value, this.#served)
		waiter.older = this.#newest
		if (this.#newest) this.#newest.newer = waiter
		this.#newest = waiter
		this.#oldest ??= waiter
		this.#oldestUnskipped ??= waiter
		this.size++
		return waiter
	}

	/** Removes and returns the value whose turn it is, if there is one. */
	take() {
		if (!this.#oldest || !this.#newest) return undefined
		const time = now()
		const longestWait = this.#timeout - this.#serviceTime - Math.min(this.#serviceTime, this.#timeout / 4)
		if (time < this.#skipsUntil) this.#skipOlderThan(time - longestWait)

		const waited = time - this.#oldest.since
		const isDoomed = longestWait < waited && waited < laterDeadline * this.#timeout
		const waiter = isDoomed ? (this.#oldestUnskipped ?? this.#newest) : this.#oldest
		this.#remove(waiter)
		this.#served++
		waiter.servedAt = time
		return waiter.value
	}

	/**
	 * @param {Waiter<T>} waiter
	 * @param {boolean} hasTimedOut
	 */
	noteEnd(waiter, hasTimedOut) {
		const time = now()
		if (waiter.isQueued) {
			this.#remove(waiter)
		} else {
			// A call that timed out needed more time than it had. If it did not count, a margin that is too small would stay so.
			const seconds = Math.max(time - waiter.servedAt, hasTimedOut ? this.#serviceTime : 0)
			this.#serviceTime += (seconds - this.#serviceTime) / 8
		}
		if (!hasTimedOut) return

		const waited = Math.min(time, waiter.servedAt) - waiter.since
		if (waited >= this.#timeout || time > this.#timeoutSeenAt + timeoutMemory) {
			this.#timeout = waited
			this.#timeoutSeenAt = time
		}
		if (!waiter.wasSkipped || this.size > this.#served - waiter.servedBefore) this.#skipsUntil = time + 2 * this.#timeout
	}

	/** @param {number} moment */
	#skipOlderThan(moment) {
		while (this.#oldestUnskipped && this.#oldestUnskipped.since < moment) {
			this.#oldestUnskipped.wasSkipped = true
			this.#oldestUnskipped = this.#oldestUnskipped.newer
		}
	}

	/** @param {Waiter<T>} waiter */
	#remove(waiter) {
		const { older, newer } = waiter
		if (older) older.newer = newer
		else this.#oldest = newer
		if (newer) newer.older = older
		else this.#newest = older
		if (waiter === this.#oldestUnskipped) this.#oldestUnskipped = newer

		// A call that is served may last long, and must not keep the other waiters from being collected.
		waiter.older = waiter.newer = undefined
		waiter.isQueued = false
		this.size--
	}
}

export { Waiter, Waiters }
