// Calls and watches through the JavaScript client. The type script in bench_clients.go describes its lines.
// A further argument comes first: the path of the client's module.

/** @typedef {import("../../../httpapi/client/javascript/dht.js").Table} Table */

const process = /** @type {any} */ (globalThis).process
const [library, instances, watches, deadline, prefix, ...addresses] = process.argv.slice(2)
const dht = await import(library)

/** @typedef {{key: string, value: Uint8Array, options: {signal?: AbortSignal}}} Arguments */

/** @param {Arguments} given */
const putsOf = ({ key, value }) => [key, `${key}+`].map(key => ({ op: /** @type {const} */ ("put"), key, value }))

/** @type {{[kind: string]: (table: Table, given: Arguments) => Promise<unknown>}} */
const calls = {
	get: (table, { key, options }) => table.get(key, options),
	wait: (table, { key, options }) => table.wait(key, null, options),
	count: (table, { key, options }) => table.count(key, options),
	list: async (table, { key, options }) => {
		for await (const _ of table.keys(key, options));
	},
	put: (table, { key, value, options }) => table.put(key, value, options),
	renew: (table, { key, options }) => table.renew(key, 3600, options),
	delete: (table, { key, options }) => table.delete(key, options),
	add: (table, { key, options }) => table.add(key, 1, options),
	batch: async (table, given) => {
		for (const result of await table.batch(putsOf(given), given.options)) {
			if (result instanceof Error) throw result
		}
	},
	atomic: (table, given) => table.atomic(putsOf(given), given.options),
	update: (table, given) => table.update([given.key], () => putsOf(given), given.options),
	lock: (table, { key, options }) => table.lock(key, () => {}, options),
}

/**
 * @param {Table} table
 * @param {number} number
 * @param {string} kind
 * @param {string} key
 * @param {number} size
 */
async function call(table, number, kind, key, size) {
	const options = Number(deadline) ? { signal: AbortSignal.timeout(1000 * Number(deadline)) } : {}
	try {
		await calls[kind](table, { key, value: new Uint8Array(size), options })
		console.log(`done ${number}`)
	} catch (error) {
		console.log(`${error instanceof dht.Unknown ? "unknown" : "failed"} ${number} ${JSON.stringify(String(error))}`)
	}
}

/**
 * @param {Table} table
 * @param {number} instance
 */
async function watch(table, instance) {
	const seen = new Set()
	for await (const state of table.follow(prefix)) {
		for (const key of state.keys()) {
			if (seen.has(key)) continue
			seen.add(key)
			console.log(`saw ${instance} ${key}`)
		}
	}
}

/** @type {Table[]} */
const tables = Array.from({ length: Number(instances) }, () => new dht.Table(addresses))
for (const [instance, table] of tables.slice(0, Number(watches)).entries()) {
	watch(table, instance).catch(console.error) // A watch that has failed counts as blind.
}

let unfinished = ""
for await (const chunk of process.stdin) {
	const lines = `${unfinished}${chunk}`.split("\n")
	unfinished = lines.pop() ?? ""
	for (const line of lines) {
		const [number, kind, key, size] = line.split(" ")
		call(tables[Number(number) % tables.length], Number(number), kind, key, Number(size))
	}
}
process.exit()
