// The operations of ../app.go that handle all documents in one call. load.mjs runs them.

import { createRequire } from "node:module"

/** @typedef {[key: string, value: Uint8Array | undefined]} Document */
/**
 * @typedef {object} Store
 * @property {(keys: string[]) => Promise<Document[]>} get
 * @property {(documents: Document[]) => Promise<unknown>} put
 * @property {(prefix: string) => Promise<string[]>} keys
 * @property {(prefix: string) => Promise<Document[]>} records
 * @property {(prefix: string) => Promise<Document[]>} [firstState] A store without watches lists its records.
 */

const redisReplicas = 2
const redisIndex = "index" // a sorted set of all keys

/** @type {{[store: string]: (clientDir: string, addresses: string[]) => Promise<Store>}} */
const connectors = {
	release: (clientDir, addresses) => connectors.dht(clientDir, addresses),

	async dht(clientDir, addresses) {
		/** @type {typeof import("../../../../httpapi/client/javascript/node.js")} */
		const { Table } = await import(`${clientDir}/javascript/node.js`)
		const table = new Table(addresses)
		return {
			async get(keys) {
				const results = await table.batch(keys.map(key => ({ op: "get", key })))
				return results.map((result, i) => [keys[i], result instanceof Object && "bytes" in result ? result.bytes : undefined])
			},
			async put(documents) {
				const results = await table.batch(documents.map(([key, value]) => ({ op: "put", key, value })))
				const error = results.find(result => result instanceof Error)
				if (error) throw error
			},
			async keys(prefix) {
				const keys = []
				for await (const key of table.keys(prefix)) keys.push(key)
				return keys
			},
			async records(prefix) {
				/** @type {Document[]} */
				const documents = []
				for await (const record of table.records(prefix)) documents.push([record.key, record.bytes])
				return documents
			},
			async firstState(prefix) {
				for await (const state of table.follow(prefix)) return Array.from(state, ([key, record]) => [key, record.bytes])
				return []
			},
		}
	},

	async PostgreSQL(clientDir, addresses) {
		const pg = createRequire(clientDir)("pg")
		const client = new pg.Client({ connectionString: `postgres://bench@${addresses[0]}/postgres` })
		await client.connect()

		/** @type {(name: string, text: string, ...values: unknown[]) => Promise<any[]>} A statement with a name is prepared. */
		const query = async (name, text, ...values) => (await client.query({ name, text, values, rowMode: "array" })).rows
		const inPrefix = "FROM documents WHERE key >= $1 AND key < $1 || '~' ORDER BY key" // digits follow the prefix
		const upsert = "INSERT INTO documents SELECT * FROM unnest($1::text[], $2::bytea[]) " +
			"ON CONFLICT (key) DO UPDATE SET value = excluded.value"
		return {
			get: keys => query("get", "SELECT key, value FROM documents WHERE key = ANY($1) ORDER BY key", keys),
			put: documents => query("put", upsert, documents.map(([key]) => key), documents.map(([, value]) => value)),
			keys: async prefix => (await query("keys", "SELECT key " + inPrefix, prefix)).flat(),
			records: prefix => query("records", "SELECT key, value " + inPrefix, prefix),
		}
	},

	async Redis(clientDir, addresses) {
		const { Redis } = createRequire(clientDir)("ioredis")
		const redis = new Redis(`redis://${addresses[0]}`)
		/** @type {Store} */
		const store = {
			async get(keys) {
				const values = await redis.mgetBuffer(keys)
				return keys.map((key, i) => [key, values[i]])
			},
			async put(documents) {
				const [[setError], [waitError, replicas]] = await redis.pipeline().mset(documents.flat()).wait(redisReplicas, 0).exec()
				if (setError || waitError) throw setError ?? waitError
				if (replicas !== redisReplicas) throw new Error(`${replicas} replicas have the write`)
			},
			keys: prefix => redis.zrangebylex(redisIndex, `[${prefix}`, `(${prefix}~`),
			records: async prefix => store.get(await store.keys(prefix)),
		}
		return store
	},
}

/**
 * Connects to a store, and returns the call of an operation, which checks its result.
 * @param {string} clientDir
 * @param {{Store: string, Addresses: string[], Op: string, Prefix: string}} setup
 * @param {[string, Buffer][]} documents
 * @returns {Promise<() => Promise<unknown>>}
 */
export async function bulkCall(clientDir, { Store, Addresses, Op, Prefix }, documents) {
	const store = await connectors[Store](clientDir, Addresses)
	const keys = documents.map(([key]) => key)

	/** @type {<T>(got: T[], isRight: (item: T, i: number) => boolean) => void} */
	const check = (got, isRight) => {
		if (got.length !== documents.length || !got.every(isRight)) throw new Error("the result differs from what was written")
	}
	/** @type {(document: Document, i: number) => boolean} */
	const isDocument = ([key, value], i) => key === keys[i] && value !== undefined && documents[i][1].equals(value)

	/** @type {{[op: string]: () => Promise<unknown>}} */
	const calls = {
		"Batch of gets": async () => check(await store.get(keys), isDocument),
		"Batch of puts": () => store.put(documents),
		"keys": async () => check(await store.keys(Prefix), (key, i) => key === keys[i]),
		"records": async () => check(await store.records(Prefix), isDocument),
		"follow": async () => check(await (store.firstState ?? store.records)(Prefix), isDocument),
	}
	return calls[Op]
}
