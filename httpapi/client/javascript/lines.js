// The lines of JSON in listings, watches, batches and transactions.

import { bytesOf, escapeKey, latin1Of } from "./arguments.js"
import { Record } from "./records.js"

/** @import { Operation } from "./arguments.js" */
/** @import { WatchEvent } from "./records.js" */

const ndjson = "application/x-ndjson"
const bytesType = "application/octet-stream"
const utf8 = new TextDecoder("utf-8", { ignoreBOM: true }) // keeps a byte-order mark, which is part of a value

/** @param {string} text has a character for each byte */
function bytesOfLatin1(text) {
	const bytes = new Uint8Array(text.length)
	for (let i = 0; i < bytes.length; i++) bytes[i] = text.charCodeAt(i)
	return bytes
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

export { bytesOfLatin1, bytesType, eventOf, foundOf, lineOf, ndjson, recordOf, resultOf, sumOf, textOf, utf8 }
