// The benchmark's application for Node: Get, Put and HotCounter of ../app.go, served by JSON-RPC. ../peers explains how
// the other stores are used. The arguments are the directory of our clients, and a port.

import { createRequire } from "node:module"
import { createServer } from "node:net"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"

import { bulkCall } from "./bulk.mjs"

/** @typedef {{Store: string, Addresses: string[], Pool: number, Language: string}} Cluster */
/** @typedef {{Op: "Get" | "Put" | "Hot counter", Callers: number, Duration: number, Deadline: number}} Load */
/**
 * @typedef {{
 *     get(key: string, signal?: AbortSignal): Promise<Uint8Array | undefined>,
 *     put(key: string, value: Uint8Array, signal?: AbortSignal): Promise<unknown>,
 *     add?(key: string, signal?: AbortSignal): Promise<unknown>,
 * }} Client
 */

const [clientDir, port] = process.argv.slice(2)

// install-rivals.sh puts the drivers above that directory. Each is loaded only when its store takes part.
const requireDriver = createRequire(clientDir)

const redisReplicas = 2

/** @type {{[store: string]: (cluster: Cluster) => Promise<Client>}} */
const connectors = {
	release: cluster => connectors.dht(cluster),

	async dht({ Addresses, Language }) {
		const usesFetch = Language === "Node with fetch"
		/** @type {typeof import("../../../../httpapi/client/javascript/node.js")} */
		const { Table } = await import(`${clientDir}/javascript/${usesFetch ? "dht" : "node"}.js`)
		const nodes = usesFetch ? Addresses.map(address => `https://${address}`) : Addresses // fetch ignores DHT_CA
		const table = new Table(nodes)
		return {
			get: async (key, signal) => (await table.get(key, { signal }))?.bytes,
			put: (key, value, signal) => table.put(key, value, { signal }),
			add: (key, signal) => table.add(key, 1, { signal }),
		}
	},

	async PostgreSQL({ Addresses, Pool }) {
		const pg = requireDriver("pg")
		const pool = new pg.Pool({ connectionString: `postgres://bench@${Addresses[0]}/postgres`, max: Pool, idleTimeoutMillis: 0 })
		const select = "SELECT value FROM documents WHERE key = $1"
		const upsert = "INSERT INTO documents VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = $2"
		// A statement with a name is prepared.
		return {
			get: async key => (await pool.query({ name: "get", text: select, values: [key] })).rows[0]?.value,
			put: (key, value) => pool.query({ name: "put", text: upsert, values: [key, value] }),
		}
	},

	async Redis({ Addresses }) {
		const { Redis } = requireDriver("ioredis")
		const url = `redis://${Addresses[0]}`
		const reader = new Redis(url, { enableAutoPipelining: true })
		const idleWriters = [new Redis(url)]
		return {
			get: key => reader.getBuffer(key),
			async put(key, value) {
				const writer = idleWriters.pop() ?? new Redis(url)
				const [[setError], [waitError, replicas]] = await writer.pipeline().set(key, value).wait(redisReplicas, 0).exec()
				idleWriters.push(writer)
				if (setError || waitError) throw setError ?? waitError
				if (replicas !== redisReplicas) throw new Error(`${replicas} replicas have the write`)
			},
		}
	},
}

/** @type {Client} */
let client
/** @type {[string, Buffer][]} */
let documents
/** @type {(() => Promise<unknown>) | undefined} */
let callOnAllDocuments

/** @param {Cluster & {Op: string, IsBulk: boolean, Prefix: string, Keys: string[], Values: string[]}} setup */
async function connect(setup) {
	documents = setup.Keys.map((key, i) => [key, Buffer.from(setup.Values[i], "base64")])
	if (setup.IsBulk) callOnAllDocuments = await bulkCall(clientDir, setup, documents)
	else client = await connectors[setup.Store](setup)
	return {}
}

/**
 * @param {Load["Op"]} op
 * @param {number} timeout in nanoseconds; 0 for none
 */
async function call(op, timeout) {
	const signal = timeout ? AbortSignal.timeout(Math.ceil(timeout / 1e6)) : undefined
	const [key, value] = documents[Math.floor(Math.random() * documents.length)]
	if (callOnAllDocuments) await callOnAllDocuments()
	else if (op === "Put") await client.put(key, value, signal)
	else if (op === "Hot counter") await client.add?.(documents[0][0], signal)
	else if (!value.equals(await client.get(key, signal) ?? Buffer.of())) throw new Error(`${key} differs from what was written`)
}

const nanoseconds = () => Math.round(performance.now() * 1e6)

/** @param {Load} load */
async function run(load) {
	/** @type {number[]} */
	const latencies = []
	const start = nanoseconds()
	const cpuBefore = process.cpuUsage()

	async function caller() {
		for (let began = nanoseconds(); began < start + load.Duration; began = nanoseconds()) {
			await call(load.Op, load.Deadline)
			latencies.push(nanoseconds() - began)
		}
	}
	await Promise.all(Array.from({ length: load.Callers }, caller))

	const { user, system } = process.cpuUsage(cpuBefore)
	return { Latencies: latencies, Elapsed: nanoseconds() - start, CPU: 1000 * (user + system) }
}

/**
 * Reports whether one of the attempts succeeds before `end`, like Schedule.try in ../offer.go.
 * @param {Load} load
 * @param {number} attempts
 * @param {number} end in nanoseconds
 */
async function succeeds(load, attempts, end) {
	for (let left = end - nanoseconds(); attempts > 0 && left > 0; attempts--, left = end - nanoseconds()) {
		try {
			await call(load.Op, Math.min(left, load.Deadline))
			return nanoseconds() <= end
		} catch {
			// The next attempt follows at once.
		}
	}
	return false
}

/**
 * Runs a fixed pool of workers and counts each second's calls, like Work in ../offer.go.
 * @param {Load} load
 */
async function work(load) {
	const begun = Array.from({ length: load.Duration / 1e9 }, () => 0)
	const succeeded = [...begun]
	const start = nanoseconds()

	async function worker() {
		for (let now = nanoseconds(); now < start + load.Duration; now = nanoseconds()) {
			const second = Math.floor((now - start) / 1e9)
			begun[second]++
			if (await succeeds(load, 1, now + load.Deadline)) succeeded[second]++
		}
	}
	await Promise.all(Array.from({ length: load.Callers }, worker))
	return { Begun: begun, Succeeded: succeeded }
}

/**
 * Runs an open loop and returns each second's goodput, like Offer in ../offer.go.
 * @param {{Load: Load, Rates: number[], Attempts: number}} schedule
 */
async function offer({ Load: load, Rates: rates, Attempts: attempts }) {
	const goodput = rates.map(() => 0)
	const start = nanoseconds()
	let now = start // updated only after a sleep, so that the loop yields even when it is behind
	let open = 0

	for (const [second, rate] of rates.entries()) {
		for (let n = 0; n < rate; n++) {
			const due = start + (second + n / rate) * 1e9
			for (; now < due; now = nanoseconds()) await sleep(1)

			const end = due + attempts * load.Deadline
			if (end <= nanoseconds()) continue
			open++
			void succeeds(load, attempts, end).then(succeeded => {
				open--
				if (succeeded) goodput[second]++
			})
		}
	}

	while (open > 0) await sleep(10)
	return goodput
}

/** @type {{[name: string]: (argument: any) => Promise<unknown>}} */
const methods = { "App.Connect": connect, "App.Run": run, "App.Offer": offer, "App.Work": work }

/** @param {import("node:net").Socket} socket */
async function serve(socket) {
	for await (const line of createInterface({ input: socket })) {
		const { id, method, params: [argument] } = JSON.parse(line)
		try {
			const result = await methods[method](argument)
			socket.write(JSON.stringify({ id, result }))
		} catch (error) {
			socket.write(JSON.stringify({ id, error: String(error) }))
		}
	}
}

createServer(serve).listen(Number(port), "127.0.0.1")
