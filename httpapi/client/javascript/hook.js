// The hook around each call: the TracingChannel "pipelinedht:call". Its subscribers never get a value, a result or a token.

import { ConditionFailed, TableError, Unknown } from "./errors.js"

/** @import { Nodes } from "./nodes.js" */
/** @import { Call } from "./records.js" */
/** @import { Request } from "./request.js" */

/** @typedef {{[name: string]: string}} HookHeaders */
/** @typedef {Pick<Call, "operation" | "key" | "prefix">} Subject */

const maxHookHeaders = 32
const maxHookBytes = 12 << 10 // of all of them; W3C's baggage may have 8 KiB
const readOperations = ["get", "wait", "list", "count", "watch"]

// The client or its transport sets these headers, or they change what a request means or how it is framed.
const reservedHeader = new RegExp("^((accept|content|dht|if|proxy|sec|x-http-method)(-.*)?|authorization|connection|expect|host|" +
	"idempotency-key|keep-alive|last-event-id|origin|prefer|range|te|trailer|transfer-encoding|upgrade|x-method-override)$")

const callChannel = openCallChannel()

/** Returns undefined in a runtime without diagnostics_channel, such as a browser. */
function openCallChannel() {
	try {
		return /** @type {any} */ (globalThis).process?.getBuiltinModule?.("node:diagnostics_channel")?.tracingChannel("pipelinedht:call")
	} catch {
		return undefined // Edge runtimes may have stubs that throw.
	}
}

/** @returns {boolean} */
function isHooked() {
	if (!callChannel) return false
	// In Bun, only the single channels have the property.
	return callChannel.hasSubscribers ?? (callChannel.start.hasSubscribers || callChannel.asyncEnd.hasSubscribers)
}

/**
 * Runs a call between the events of the channel. Its arguments must have been checked, because any error of a write that does not
 * state its outcome counts as "unknown".
 * @template T
 * @param {Subject} subject
 * @param {(headers: HookHeaders) => Promise<T>} run
 * @returns {Promise<T>}
 */
async function reportCall(subject, run) {
	/** @type {Call} */
	const call = { ...subject, headers: {}, outcome: undefined, code: undefined }
	/** @param {unknown} error */
	const noteFailure = error => {
		call.outcome = outcomeOf(error, subject.operation)
		call.code = (error instanceof TableError && error.code) || undefined
	}

	// tracePromise shows subscribers the result or the error of its promise, so that promise has neither.
	/** @type {any} */
	let running
	await callChannel.tracePromise(() => {
		running = run(allowedHeaders(call.headers))
		return running.then(() => void (call.outcome = "ok"), noteFailure)
	}, call)
	return running
}

/**
 * Sends a request that is a whole call for the hook.
 * @param {Nodes} nodes
 * @param {Subject} subject
 * @param {Request} request
 */
function sendCall(nodes, subject, request) {
	return isHooked() ? reportCall(subject, hookHeaders => nodes.send({ ...request, hookHeaders })) : nodes.send(request)
}

/**
 * @param {unknown} error
 * @param {string} operation
 */
function outcomeOf(error, operation) {
	if (error instanceof ConditionFailed) return "condition_failed"
	if (error instanceof TableError) return error instanceof Unknown ? "unknown" : "not_done"
	return readOperations.includes(operation) ? "not_done" : "unknown" // It was aborted, or the program's own code has thrown.
}

/**
 * Returns the headers that may be sent. The frames of a shared connection have no check of their own.
 * @param {unknown} added by subscribers
 */
function allowedHeaders(added) {
	/** @type {HookHeaders} */
	const headers = {}
	let room = maxHookBytes
	for (const [given, value] of Object.entries(added ?? {}).slice(0, maxHookHeaders)) {
		const name = given.toLowerCase()
		const isValid = /^[\w!#$%&'*+.^`|~-]+$/.test(given) && typeof value === "string" && !/[^\t -~]/.test(value)
		if (!isValid || reservedHeader.test(name) || name.length + value.length > room) continue
		headers[name] = value
		room -= name.length + value.length
	}
	return headers
}

export { isHooked, reportCall, sendCall }
