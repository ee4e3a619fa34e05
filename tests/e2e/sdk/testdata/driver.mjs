// Calls the JavaScript client as a test says, as driver.py does with the Python client. A page may import it, too.

const tables = {}
const locks = {} // id of the call -> the lock, and a function that ends its task
const waits = {} // id of the call -> what aborts it

const shown = result => {
	if (typeof result === "bigint") return `BIGINT${result}`
	if (result instanceof Error) return result.name
	return result?.bytes ? { key: result.key, value: result.text, version: result.version, ttl: result.ttl ?? null } : result
}

async function all(results) {
	const list = []
	for await (const result of results) list.push(shown(result))
	return list
}

/** Returns the new balances. An account without money has no key. */
async function transfer(records, from, to, amount) {
	const balance = key => Number(records.get(key)?.text ?? 0)
	if (balance(from) < amount) throw Object.assign(new Error(), { name: "Overdrawn" })
	return { [from]: balance(from) === amount ? null : String(balance(from) - amount), [to]: String(balance(to) + amount) }
}

/** Makes a plain put and an add in turns, and returns the number of adds. */
async function writeUntil(signal, table, key) {
	let adds = 0
	for (; !signal.aborted; adds++) {
		await table.put(`${key}/plain`, "v")
		await table.add(key)
	}
	return adds
}

/** Yields the states or the events of a prefix. Its callbacks report the watch's status. */
async function* track(table, prefix, events, report) {
	const status = { onWait: error => report({ kind: "wait", value: error.message }), onCurrent: () => report({ kind: "current" }) }
	if (events) {
		for await (const { kind, key, record, partition } of table.watch(prefix, status)) yield { kind, key, value: record?.text, partition }
	} else {
		for await (const records of table.follow(prefix, status)) {
			yield { kind: "state", state: Object.fromEntries([...records].map(([key, record]) => [key, record.text])) }
		}
	}
}

/**
 * Keeps reading a cache, and yields like track: it waits while it is loading or its reads fail.
 * @param {import("pipelinedht").Table} table
 * @param {string} prefix
 * @param {number} maxStale
 */
async function* pollCache(table, prefix, maxStale) {
	yield { kind: "wait" }
	const cache = await table.cache(prefix, { maxStale })
	let last = "" // empty while reads fail
	for (;;) {
		try {
			const state = Object.fromEntries([...cache].map(([key, record]) => [key, record.text]))
			if (JSON.stringify(state) !== last) yield { kind: "state", state }
			if (!last) yield { kind: "current" }
			last = JSON.stringify(state)
		} catch (error) {
			if (error.name !== "Stale") throw error
			if (last) yield { kind: "wait", value: error.message }
			last = ""
		}
		await new Promise(resolve => setTimeout(resolve, 100))
	}
}

async function* run(table, id, call, args, tell) {
	const { key, value, by, ttl, prefix, seen, operations, ...options } = args
	const { signal } = waits[id] = new AbortController()
	if (call === "put") yield await table.put(key, value, { ttl, signal, ...options })
	else if (call === "add") yield await table.add(key, by, { ttl, ...options })
	else if (call === "retry-after") yield await table.add(key, by, { ttl, ...options }).catch(error => error.ttl)
	else if (call === "media-type") yield (await table.get(key)).mediaType
	else if (call === "print") yield (await import("node:util")).inspect(table, { showHidden: true, depth: null })
	else if (call === "count-under-lock") await table.lock(key, () => table.add(prefix))
	else if (call === "cancel") waits[options.id].abort(Object.assign(new Error(), { name: "Cancelled" }))
	else if (call === "sleep") {
		const awake = Date.now
		Date.now = () => awake() + options.seconds * 1000
	} else if (call === "skip") {
		const monotonic = performance.now.bind(performance)
		Object.defineProperty(performance, "now", { value: () => monotonic() + options.seconds * 1000, configurable: true })
	} else if (call === "renew") yield await table.renew(key, ttl, options)
	else if (call === "wait") {
		const record = seen && { ...seen, text: seen.value, bytes: new TextEncoder().encode(seen.value) }
		yield await table.wait(key, record, { signal, ...options })
	} else if (call === "keys" || call === "records") yield await all(table[call](prefix, options))
	else if (call === "count") yield await table.count(prefix)
	else if (call === "delete-prefix") {
		const totals = []
		yield [await table.deletePrefix(prefix, { progress: total => totals.push(total) }), totals.at(-1) ?? 0]
	} else if (call === "batch") yield (await table.batch(operations, { ...(ttl && { ttl }), ...options })).map(shown)
	else if (call === "failed-batch") {
		const error = await table.batch(operations).catch(thrown => thrown)
		yield error.results.map(shown)
		throw error
	} else if (call === "atomic") yield (await table.atomic(operations, options)).map(shown)
	else if (call === "window") yield (await table.increment(key, by, { ttl })).ttl
	else if (call === "count-up") for (let i = 0; i < by; i++) yield await table.add(key)
	else if (call === "merged") yield table.constructor.merged
	else if (call === "write-on") yield await writeUntil(signal, table, key)
	else if (call === "transfer") yield await table.update([key, options.to], records => transfer(records, key, options.to, by))
	else if (call === "follow") {
		for await (const records of table.follow(prefix)) {
			yield Object.fromEntries([...records].map(([key, record]) => [key, record.text]))
		}
	} else if (call === "watch") {
		for await (const event of table.watch(prefix, options)) yield `${event.kind}:${event.key}${event.id}:${event.record?.text ?? ""}`
	} else if (call === "track") yield* track(table, prefix, options.events, value => tell({ id, value }))
	else if (call === "cache") yield* pollCache(table, prefix, options.maxStale)
	else if (call === "lock") {
		await table.lock(key, lock => new Promise(unlock => {
			locks[id] = { lock, unlock }
			tell({ id, value: lock.token })
		}), { ttl, signal, ...("value" in args && { value }), ...options })
	} else if (call === "holder") {
		const holder = await table.lockHolder(key)
		yield holder && [holder.text, holder.token]
	} else if (call === "conflicts") {
		const error = await table.atomic(operations).catch(failed => failed)
		yield [error, ...error.conflicts].map(one => `${one.line} ${one.key} ${one.version ?? 0} ${one.code}`)
	} else if (call === "held") yield locks[options.id].lock.held
	else if (call === "unlock") locks[options.id].unlock()
	else yield await table[call](key, { signal, ...options }) // get, delete
}

export async function answer(Table, { id, table, call, args }, tell) {
	let end = ""
	try {
		const { nodes, ...options } = table
		tables[JSON.stringify(table)] ??= new Table(nodes, options)
		for await (const result of run(tables[JSON.stringify(table)], id, call, args, tell)) {
			tell({ id, value: shown(result) ?? null })
		}
	} catch (error) {
		end = `${error.name}: ${error.message}`
		if (error.name === "CheckFailed") end = `CheckFailed ${error.line} ${error.key} ${error.version ?? 0}: ${error.message}`
		if (error.code) end += `: code ${error.code}`
	}
	tell({ id, end })
}

if (globalThis.process) {
	const { Table } = await import(process.argv[2])
	const { createInterface } = await import("node:readline")
	const tell = line => process.stdout.write(JSON.stringify(line).replace(/"BIGINT(-?\d+)"/g, "$1") + "\n")
	for await (const line of createInterface({ input: process.stdin })) answer(Table, JSON.parse(line), tell)
}
