// Stores odd keys and values under a prefix, and returns what batches and listings return for them. A page may import it, too.

const odd = ["a", "a/b", 'q"\\', " ", "\0\n\r", "é", "日本/😀", "\x85", "\ufffd", "\ufeff", "\udcff\udc80", "k".repeat(1000)]
const values = ["", "text", "\n\0\n", "é\ufffd\ufeff", Uint8Array.from({ length: 76_800 }, (_, i) => i), "я".repeat(40_000)]

/** @param {any} record */
const shown = record => record && [
	record.key, record.bytes.join(), record.bytes.constructor.name, record.bytes.buffer.byteLength, record.version > 0,
	record.ttl === undefined, record.mediaType,
]

/** @param {AsyncIterable<unknown>} results */
async function all(results) {
	const list = []
	for await (const result of results) list.push(result)
	return list
}

/**
 * @param {any} table
 * @param {string} prefix
 */
export async function manyKeys(table, prefix) {
	const keys = odd.map(key => prefix + key)
	await table.batch(keys.map((key, i) => (
		{ op: "put", key, value: values[i % values.length], ttl: i % 2 ? 3600 : undefined, mediaType: i % 3 ? "text/é" : "" })))
	await table.batch(Array.from({ length: 1100 }, (_, i) => ({ op: "put", key: `${prefix}many/${i}`, value: "v" })))
	await table.delete(prefix + "sum")

	return JSON.stringify({
		add: String(await table.batch([{ op: "add", key: prefix + "sum", by: -(2n ** 62n) }])),
		batch: (await table.batch([...keys, "missing"].map(key => ({ op: "get", key })))).map(shown),
		records: (await all(table.records(prefix))).map(shown),
		keys: await all(table.keys(prefix)),
		someKeys: await all(table.keys(prefix, { reverse: true, limit: 1003 })),
		folders: await all(table.keys(prefix, { delimiter: "/" })),
		noKeys: await all(table.keys("missing")),
	})
}

if (globalThis.process) {
	const { Table } = await import(process.argv[3])
	console.log(await manyKeys(new Table(), process.argv[2]))
}
