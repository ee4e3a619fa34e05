// Makes each call with each kind of argument, and prints what came of it. See compat_calls_test.go.
//
// It runs with the client of any release, against the node in DHT_ADDR. Its arguments are a prefix for keys, and the
// client's file.

import { compileFunction } from "node:vm"

const { Table, Record, ConditionFailed } = await import(process.argv[3])

const times = ["500", "499.5", "'500'", "500n", "'500s'", "new Decimal(500)", "undefined", "null", "true", "false", "0", "-1", "''", "Infinity", "NaN",
	"Temporal.Duration.from('PT500S')"]
const ttls = [...times, "'keep'", "'none'", "'1h30m'", "'.5d'", "'+500s'", "' 500 '", "['500']"]
const noWaits = ["0", "false", "null", "-1"]
const integers = ["2", "-2", "0", "2.5", "'2'", "' 2'", "2n", "new Decimal(2)", "Buffer.from('2')", "['2']", "1e18", "2 ** 53", "2 ** 60",
	"undefined", "null", "true", "''", "Infinity"]
const versions = ["version", "version + 1", "String(version)", "BigInt(version)", "new Decimal(version)", "`\"${version}\"`",
	"undefined", "null", "0", "-1", "NaN", "''", "'*'", "'stale'", "'absent'"]
const missing = ["'absent'", "'W/\"absent-gzip\"'", "'*'", "0"]
const flags = ["true", "false", "1", "0", "null", "''", "'yes'"]
const values = ["'é'", "''", "Buffer.from('v')", "Uint8Array.of(0, 255).subarray(1)", "new ArrayBuffer(1)", "'\\ud83d'", "undefined", "null", "7"]
const mediaTypes = ["'text/csv'", "'text/csv\\n'", "['text/csv']", "{ toString: () => 'text/csv' }", "undefined", "null", "false", "''"]
const keys = ["key", "key + '/é ?#%'", "key + '//..'", "key + '\\udcff'", "new String(key)"]
const boundaries = ["undefined", "null", "''", "0", "false", "'/'", "key"]
const options = ["undefined", "null", "0", "'utf8'", "{}", "[]", "{ signal }", "{ signal: null }", "signal", "{ timeout: 500 }", "{ ttl: undefined }",
	"{ ttl: 500 }", "Object.create({ ttl: 500 })", "{ idempotencyKey: key }"]
const operations = ["[put]", "new Set([put])", "[put].values()", "[]", "[Object.create(put)]", "[Object.freeze(put)]"]

/**
 * In each call, x stands for the argument. Beforehand, key has the value 41 and a TTL, and fresh has no value.
 * @type {{[call: string]: string[]}}
 */
const calls = {
	"new Table(x).get(key)": ["node", "[node]", "new Set([node])", "`http://${node}/`", "new URL(`http://${node}`)", "node.split(':')[1]",
		"node + '\\n'", "undefined", "''", "[]", "{}", "false"],
	"new Table(node, { timeout: x }).get(key)": ["500", "'500'", "'500s'", "new Decimal(500)", "Infinity", "undefined"],
	"new Table(node, { token: x }).get(key)": ["undefined", "null", "''", "false"],
	"new Table(node, { retryAllWrites: x }).put(key, 'v')": ["true", "0"],
	"table.get(x)": keys,
	"table.get(key, x)": options,
	"Promise.all(x.map(table.get, table))": ["[key]"],
	"table.put(key, x).then(() => table.get(key)).then(record => JSON.parse(record.text))": ["'\\ufeff7'"],
	"table.put(x, 'v')": keys,
	"table.put(key, x)": values,
	"table.put(key, 'v', x)": options,
	"table.put(key, 'v', { ttl: x })": ttls,
	"table.put(key, 'v', { version: x })": versions,
	"table.put(fresh, 'v', { version: x })": missing,
	"table.put(key, 'v', { absent: x })": flags,
	"table.put(key, 'v', { mediaType: x })": mediaTypes,
	"table.put(fresh, 'v', { absent: true, wait: x })": times.filter(time => !["'500s'", "NaN"].includes(time)),
	"table.put(key, 'v', { absent: true, wait: x })": noWaits,
	"table.add(key, x)": integers,
	"table.add(key, 1, { max: x })": integers,
	"table.add(key, 1, { min: x, idempotencyKey: key, signal })": ["0", "50"],
	"table.add(fresh, 1, { ttl: x })": ttls,
	"table.increment(fresh, x, { min: 0, max: 2, ttl: 500 }).then(counter => counter.sum)": ["undefined", "3n"],
	"table.delete(x)": keys,
	"table.delete(key, x)": options,
	"table.delete(key, { version: x })": versions,
	"table.renew(key, x)": ttls,
	"table.renew(key, 500, { version: x, timeout: 500, signal })": versions,
	"table.wait(key, null, { timeout: x, signal })": ["500", "'500s'", "new Decimal(500)", "undefined", "true", "Infinity"],
	"table.wait(fresh, null, { timeout: x })": noWaits,
	"table.wait(key, x, { timeout: 0 })": ["undefined", "false", "{}", "{ version: 0 }", "{ version: null }", "{ version: '7' }"],
	"table.lock(fresh, held, { ttl: x })": ["500", "499.5", "new Decimal(500)", "undefined", "null", "0", "Infinity"],
	"table.lock(fresh, held, { wait: x })": ["500", "new Decimal(500)", "undefined", "true", "''", "Infinity", ...noWaits],
	"table.lock(key, held, { wait: x })": noWaits,
	"table.lock(fresh, () => table.lockHolder(fresh).then(holder => [...holder.bytes]), { value: x })": values,
	"table.lockHolder(x).then(holder => holder?.token)": keys,
	"all(table.keys(x))": keys,
	"all(table.keys(key, { start: x }))": boundaries,
	"all(table.keys(key, { before: x }))": boundaries,
	"all(table.keys(key, { reverse: x }))": flags,
	"all(table.records(key, { start: x }))": boundaries,
	"all(table.keys(key, { after: x }))": boundaries,
	"all(table.keys(key.slice(0, -2), { delimiter: x }))": boundaries,
	"all(table.keys(key, { limit: x }))": [...integers, "Number.MAX_VALUE"],
	"all(table.records(key, x))": ["{ limit: 1 }", "{ after: key }", "{ signal }"],
	"table.count(key, x)": options,
	"table.count(x).then(Boolean)": ["undefined", "null", "false"],
	"first(table.follow(key, x))": ["undefined", "{ signal }"],
	"table.batch(x)": operations,
	"table.batch([put], x)": options,
	"table.batch([{ op: 'get', key }], x)": options,
	"table.batch([{ ...put, key: x }])": keys,
	"table.batch([{ ...put, value: x }])": values,
	"table.batch([{ ...put, ttl: x }])": ttls,
	"table.batch([{ ...put, version: x }])": versions,
	"table.batch([{ ...put, key: fresh, version: x }])": missing,
	"table.batch([{ ...put, absent: x }])": flags,
	"table.batch([{ ...put, mediaType: x }])": mediaTypes,
	"table.batch([{ op: 'delete', key, value: x, ttl: x }])": ["undefined", "null", "0"],
	"table.batch([{ op: 'add', key, by: x, min: 40, max: 50 }])": integers,
	"table.atomic(x)": operations,
	"table.atomic([put], x)": options,
	"table.update([key, fresh], x)": ["() => ({})", "async () => [put]", "() => new Map([[key, null]])", "read => ({ [fresh]: read.get(key).text })",
		"read => ({ ...read, [fresh]: String(read.size) })", "read => ({ [fresh]: String(read[fresh]) })", "read => read.set(key, 'v')"],
}

/** A number as libraries for decimals and for 64 bits have them. */
class Decimal {
	/** @param {number} number */
	constructor(number) {
		this.valueOf = () => number
		this.toString = () => String(number)
	}
}

/** @param {AsyncIterable<unknown>} results */
async function all(results) {
	const list = []
	for await (const result of results) list.push(result)
	return list
}

/** @param {AsyncIterable<Map<string, unknown>>} states */
async function first(states) {
	for await (const state of states) return [...state.values()]
}

/**
 * Rounds a TTL up so far that it does not depend on how long the calls take.
 * @param {{ttl?: number}} record
 */
const lifetime = ({ ttl }) => (ttl === undefined ? "for ever" : `for ${Math.ceil(ttl / 300) * 300} s`)

/**
 * @param {any} result
 * @returns {string}
 */
function shown(result) {
	if (result instanceof Record) return `${JSON.stringify(result.key)} = [${result.bytes}] as ${result.mediaType} ${lifetime(result)}`
	if (result instanceof ConditionFailed) return "ConditionFailed"
	if (result instanceof Error) return `refused: ${result}`
	return Array.isArray(result) ? result.map(shown).join(", ") : `${typeof result} ${result}`
}

const table = new Table()
const prefix = process.argv[2]

const cases = Object.entries(calls)
	.flatMap(([call, args]) => args.map(argument => ({ call, argument })))
	.map((one, number) => ({ ...one, folder: `${prefix}/${number}/`, result: "" }))
const written = await table.batch(cases.map(({ folder }) => ({ op: "put", key: folder + "a/k", value: "41", ttl: 1200 })))
for (const [number, one] of cases.entries()) {
	const [key, fresh] = [one.folder + "a/k", one.folder + "n"]
	const names = {
		Table, Decimal, table, all, first, key, fresh, node: process.env.DHT_ADDR, version: written[number],
		put: { op: "put", key, value: "v" }, signal: new AbortController().signal, held: () => table.get(fresh).then(lifetime),
	}
	const call = compileFunction(`const x = ${one.argument}; return async () => ${one.call}`, Object.keys(names))(...Object.values(names))
	one.result = await call().then(shown, shown)
}
const records = await all(table.records(prefix + "/"))
console.log(JSON.stringify(Object.fromEntries(cases.map(({ call, argument, folder, result }) => {
	const stored = shown(records.filter(record => record.key.startsWith(folder)))
	// An error names its request, in which the folder is escaped.
	const outcome = `${result}; stored: ${stored}`.replaceAll(folder, "").replaceAll(encodeURIComponent(folder), "")
	return [`${call} with ${argument}`, outcome.replace(/\b\d{16}\b/g, "a version")]
}))))
