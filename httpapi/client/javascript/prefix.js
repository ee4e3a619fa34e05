// Deletes by prefix: short requests, each of which returns the cursor for the next.

import { escapeKey } from "./arguments.js"
import { TableError, Unknown } from "./errors.js"
import { mayHaveTakenEffect } from "./request.js"
import { now } from "./waiting.js"

/** @import { HookHeaders } from "./hook.js" */
/** @import { Nodes } from "./nodes.js" */

// A node works for a second on each request that deletes, and an attempt gets a quarter of the timeout.
const minStepTimeout = 8 // seconds

/**
 * Runs one call of Table.deletePrefix.
 * @param {Nodes} nodes
 * @param {string} prefix
 * @param {{progress?: Function, signal?: AbortSignal, hookHeaders?: HookHeaders}} options
 */
async function deleteByPrefix(nodes, prefix, { progress, ...options }) {
	let { cursor } = await deleteStep(nodes, prefix, "", options).catch(error => { throw asNotBegun(error) })

	const inOneCluster = nodes.forLock() // In another cluster, the cursor would skip keys.
	let total = 0
	let progressAt = now() // Each response has a new cursor, so only a deleted key shows progress.
	while (cursor) {
		if (now() - progressAt > stepTimeout(nodes)) {
			throw asPartlyDeleted(new TableError(`DELETE /db has deleted no key for ${stepTimeout(nodes)} s`, 0, "unavailable"))
		}

		const step = await deleteStep(inOneCluster, prefix, cursor, options).catch(error => { throw asPartlyDeleted(error) })
		cursor = step.cursor
		if (step.deleted === 0) continue
		total += step.deleted
		progress?.(total)
		progressAt = now()
	}
	return total
}

/**
 * @param {Nodes} nodes
 * @param {string} prefix
 * @param {string} cursor empty for the first request, which deletes nothing
 * @param {{signal?: AbortSignal, hookHeaders?: HookHeaders}} options
 * @returns {Promise<{deleted: number, cursor?: string}>}
 */
async function deleteStep(nodes, prefix, cursor, options) {
	const path = `/db?prefix=${escapeKey(prefix)}&cursor=${encodeURIComponent(cursor)}`
	const timeout = cursor ? stepTimeout(nodes) : nodes.timeout
	const { json: step, node } = await nodes.send({ method: "DELETE", path, isPrefixDelete: true, timeout, ...options })
	// Other JSON must not pass for the last response.
	if (Number.isInteger(step?.deleted) && (cursor || step.cursor)) return step
	throw new TableError(`DELETE /db at ${node}: the response is from a proxy, not from a node`)
}

/** @param {Nodes} nodes */
const stepTimeout = ({ timeout }) => Math.max(timeout, minStepTimeout)

/** @param {TableError} error */
const reasonOf = ({ message }) => message.replace(mayHaveTakenEffect, "")

/** @param {unknown} error of the first request */
function asNotBegun(error) {
	if (!(error instanceof TableError) || error.cause) return error
	if (error.status !== 405) return new TableError(reasonOf(error), error.status, error.code)
	const needs = "a delete by prefix needs release 0.32.0 or later on every node, and any proxy must pass on DELETE /db"
	return new TableError(needs, error.status, "unsupported")
}

/** @param {unknown} error of a later request */
function asPartlyDeleted(error) {
	if (!(error instanceof TableError)) return error
	const message = `${reasonOf(error)}: some keys may have been deleted. To delete the rest, call deletePrefix again`
	return Object.assign(new Unknown(message, error.status, error.code), error.cause ? { cause: error.cause } : {})
}

export { deleteByPrefix }
