// What callers get back, and the operations that they pass in.

import { exportedOf } from "./lines.js"

/** @import { ConditionFailed, TableError } from "./errors.js" */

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
		this.bytes = /** @type {Uint8Array<ArrayBuffer>} */ (bytes) // No value that a Table returns is in shared memory.
		this.version = version
		this.ttl = ttl
		this.mediaType = mediaType
	}

	/** The value as text. As with Response.text(), a byte-order mark at its start is left out. */
	get text() {
		return new TextDecoder().decode(this.bytes)
	}

	/**
	 * When the value was written, by the cluster's clock. A version is that time in microseconds. The Date is invalid if a proxy has
	 * removed the version.
	 */
	get modified() {
		return new Date(this.version / 1000 || NaN)
	}

	/**
	 * Makes JSON.stringify write the record as a line of dht export, which dht import reads. The line also has `version`.
	 * @returns {{
	 *     key?: string, key64?: string, value?: string, value64?: string, etag: string, version: number, type?: string, ttl?: number,
	 *     modified?: string,
	 * }}
	 */
	toJSON() {
		return exportedOf(this)
	}
}

/**
 * Seconds, or a text with units, such as "500ms", "30s", "1h30m" or "7d", or a Temporal.Duration without years and months.
 * @typedef {number | string | TemporalDuration} Duration
 */

/**
 * The parts of Temporal.Duration that the client uses. Its own type would not compile in a program without the types of Temporal.
 * @typedef {{
 *     readonly years: number, readonly months: number, readonly weeks: number,
 *     with(fields: {weeks: number}): TemporalDuration, total(unit: "seconds"): number,
 * }} TemporalDuration
 */

/**
 * @typedef {object} PutOptions
 * @property {Duration} [ttl] The value is deleted after this time; with "keep", when the one before it would
 *     have been.
 * @property {number | string} [version] Write only if the key has this version or ETag; with "*", any version; with
 *     "absent", no value. undefined means no condition, so after a get, give record?.version ?? "absent".
 * @property {boolean} [absent] Write only if the key has no value.
 * @property {Duration} [wait] How long to wait until the key is absent.
 * @property {string} [mediaType]
 * @property {string} [idempotencyKey] With the same one, any process can repeat the write for 5 minutes. Create it
 *     once, outside your retry loop.
 * @property {AbortSignal} [signal] An aborted write throws the reason, such as a TimeoutError, and may still take effect.
 */

/**
 * @typedef {object} AddOptions
 * @property {number | bigint} [min] If the sum would be lower, you get ConditionFailed, and nothing changes.
 * @property {number | bigint} [max] The same, if it would be higher.
 * @property {Duration} [ttl] Counts only if the key has no value yet.
 * @property {string} [idempotencyKey] Repeats with the same one add only once, for 5 minutes. Create it once, outside your
 *     retry loop.
 * @property {AbortSignal} [signal] An aborted add throws the reason, such as a TimeoutError, and may still take effect.
 */

/**
 * @typedef {object} LockOptions
 * @property {Duration} [ttl] If this program dies, the lock expires after this time. It is 30 s by default.
 * @property {Duration} [wait] If it takes longer to get the lock, you get LockBusy. By default there is no limit.
 * @property {string | Uint8Array} [value] What lockHolder returns meanwhile, such as a leader's address. Keep it well below 64 KiB.
 * @property {AbortSignal} [signal] It ends only the wait for the lock.
 */

/**
 * An operation for Table.batch or Table.atomic, with the arguments of put, add, delete or get.
 * @typedef {object} Op
 * @property {"put" | "add" | "delete" | "get" | "check"} op A check only tests its condition, in a transaction.
 * @property {string} key
 * @property {string | Uint8Array} [value]
 * @property {Duration} [ttl] It is rounded up to whole seconds.
 * @property {number | string} [version] The key must have this version, as for put. undefined means no condition.
 * @property {boolean} [absent] The key must have no value.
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

/**
 * The current holder of a lock.
 * @typedef {object} LockHolder
 * @property {Uint8Array<ArrayBuffer>} bytes the holder's value; empty if it gave none
 * @property {string} text the value as text
 * @property {number} token the holder's fencing token
 */

/**
 * What the subscribers of the TracingChannel "pipelinedht:call" get. It is the same object in all events of one call.
 * @typedef {object} Call
 * @property {"get" | "put" | "delete" | "add" | "renew" | "wait" | "list" | "count" | "delete_prefix" | "batch" | "atomic" | "watch"} operation
 * @property {string} [key]
 * @property {string} [prefix]
 * @property {{[name: string]: string}} headers In the event start, add those to send, such as traceparent.
 * @property {"ok" | "condition_failed" | "not_done" | "unknown"} [outcome] from the event asyncStart on
 * @property {string} [code] of the error, if it has one
 */

/** @typedef {Record | number | bigint | boolean | null | TableError} Result */

/**
 * The result of an operation that has succeeded. As with Table.add, a sum is typed as a bigint only if `by` is one.
 * @template {Op} O
 * @typedef {O extends unknown ? {
 *     get: Record | null, put: number, delete: boolean, check: boolean,
 *     add: "by" extends keyof O ? (O["by"] extends number | undefined ? number : number | bigint) : number,
 * }[O["op"]] : never} ResultOf
 */

/**
 * What Table.atomic returns for a list of operations.
 * @template {readonly Op[]} Ops
 * @typedef {{-readonly [I in keyof Ops]: ResultOf<Ops[I]>}} AtomicResults
 */

/**
 * What Table.batch returns for a list of operations. Only a get without a condition cannot fail one.
 * @template {readonly Op[]} Ops
 * @typedef {{
 *     -readonly [I in keyof Ops]: Op extends Ops[I] ? Result
 *         : ResultOf<Ops[I]> | (Ops[I] extends {op: "get", key: string, version?: undefined, absent?: false} ? never : ConditionFailed)
 * }} BatchResults
 */

/**
 * A list of operations without misspelt fields, which TypeScript would otherwise accept in an argument whose type it infers.
 * @template {readonly Op[]} Ops
 * @typedef {Ops extends {[I in keyof Ops]: {[Field in Exclude<keyof Ops[I], keyof Op>]: never}} ? Ops : never} OpList
 */

/**
 * What the function of Table.update returns: new values by key, of which null deletes the key, or operations.
 * undefined is refused. The type has it because TypeScript infers it for a key that only some branches return.
 * @typedef {{[key: string]: string | Uint8Array | null | undefined} | Map<string, string | Uint8Array | null> | Op[]} Changes
 */
