// Calls and watches through the JavaScript client. The type script in bench_clients.go describes its lines.

/** @typedef {import("../../../httpapi/client/javascript/dht.js").Table} Table */

const process = /** @type {any} */ (globalThis).process
const [instances, deadline, prefix, ...addresses] = process.argv.slice(2)
const dht = await import(`${process.cwd()}/dht.mjs`)

/**
 * @param {Table} table
 * @param {number} number
 * @param {string} key
 * @param {number} size
 */
async function call(table, number, key, size) {
	const signal = AbortSignal.timeout(1000 * Number(deadline))
	try {
		if (size) await table.put(key, new Uint8Array(size), { signal })
		else await table.get(key, { signal })
		console.log(`done ${number}`)
	} catch (error) {
		console.log(`done ${number} ${JSON.stringify(String(error))}`)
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
for (const [instance, table] of tables.entries()) {
	watch(table, instance).catch(console.error) // A watch that has failed counts as blind.
}

let unfinished = ""
for await (const chunk of process.stdin) {
	const lines = `${unfinished}${chunk}`.split("\n")
	unfinished = lines.pop() ?? ""
	for (const line of lines) {
		const [number, key, size] = line.split(" ")
		call(tables[Number(number) % tables.length], Number(number), key, Number(size))
	}
}
process.exit()
