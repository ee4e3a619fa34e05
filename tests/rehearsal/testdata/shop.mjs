// The shop in JavaScript. shop_test.go describes what it does and prints.

import { CheckFailed, Record, Table, Unknown } from "../../../httpapi/client/javascript/dht.js"

const [pause, patience] = [1, 60]
const [sessionTTL, expiryMargin, lockTTL] = [20, 5, 15]
const accounts = Array.from({ length: 10 }, (_, i) => `shop/accounts/${i}`)
const total = 1000
const page = 20

const process = /** @type {any} */ (globalThis).process
const table = new Table()
let stopping = false
/** @type {{key: string, goneBy: number}[]} */
const sessions = []
/** @type {string[]} */
let orders = []
/** @type {Map<string, Record>} */
let cache = new Map()

const now = () => performance.now() / 1000
const rest = () => new Promise(resolve => setTimeout(resolve, pause * 1000))
/** @param {number} limit */
const randomBelow = limit => Math.floor(Math.random() * limit)

/**
 * @param {boolean} holds
 * @param {string} otherwise
 * @returns {asserts holds}
 */
function require(holds, otherwise) {
	if (!holds) throw new Error(otherwise)
}

/**
 * @param {() => boolean | Promise<boolean>} holds
 * @param {string} otherwise
 */
async function eventually(holds, otherwise) {
	const deadline = now() + patience
	while (!(await holds())) {
		require(now() < deadline, otherwise)
		await rest()
	}
}

/** @param {number} n */
async function session(n) {
	const key = `shop/sessions/javascript/${n}`
	const begun = now()
	await table.put(key, key, { ttl: sessionTTL })
	sessions.push({ key, goneBy: now() + sessionTTL + expiryMargin })
	const isThere = (await table.get(key))?.text === key
	require(isThere || now() > begun + sessionTTL, `${key} is missing`)
	while (sessions.length > 0 && sessions[0].goneBy < now()) {
		const [expired] = sessions.splice(0, 1)
		require((await table.get(expired.key)) === null, `${expired.key} has not expired`)
	}
}

async function lock() {
	await table.lock("shop/lock", async held => {
		const till = await table.get("shop/till")
		require(till !== null, "the till is missing")
		const [count, token] = till.text.split(" ").map(Number)
		require(held.token > token, `the fencing token ${held.token} follows ${token}`)
		await table.put("shop/till", `${count + 1} ${held.token}`, { version: till.version })
	}, { ttl: lockTTL })
}

/** @param {number} n */
async function transfer(n) {
	const source = accounts[randomBelow(accounts.length)]
	const target = accounts.filter(account => account !== source)[randomBelow(accounts.length - 1)]
	const amount = 1 + randomBelow(50)
	const [key, entry] = [`shop/transfers/javascript/${n}`, `${source} ${target} ${amount}`]
	try {
		await table.atomic([
			{ op: "add", key: source, by: -amount, min: 0 },
			{ op: "add", key: target, by: amount },
			{ op: "put", key, value: entry },
		])
		console.log(`wrote ${key} ${entry}`)
	} catch (error) {
		if (!(error instanceof CheckFailed && error.key === source)) throw error
	}
	let sum = 0
	for (const balance of await table.atomic(accounts.map(key => ({ op: "get", key })))) {
		if (balance instanceof Record) sum += Number(balance.text)
	}
	require(sum === total, `the accounts hold ${sum}`)
}

/** @param {number} n */
async function order(n) {
	const key = `shop/orders/javascript/${String(n).padStart(6, "0")}`
	await table.put(key, String(n), { absent: true })
	console.log(`wrote ${key} ${n}`)
	orders = [...orders.slice(-page), key]
	const listed = []
	for await (const found of table.keys("shop/orders/javascript/", { after: orders[0] })) listed.push(found)
	require(listed.join() === orders.slice(1).join(), `the listing after ${orders[0]} is ${listed}`)
	await eventually(() => cache.has(key), `the watch lacks ${key}`)
}

async function watch() {
	for await (const records of table.follow("shop/")) cache = records
}

async function cacheIsCurrent() {
	let listed = 0
	for await (const record of table.records("shop/")) {
		if (cache.get(record.key)?.text !== record.text) return false
		listed++
	}
	return listed === cache.size
}

/** @param {(n: number) => Promise<void>} task */
async function repeat(task) {
	for (let n = 0; !stopping; n++) {
		try {
			await task(n)
			console.log(`done ${task.name}`)
		} catch (error) {
			console.log(`${error instanceof Unknown ? "unknown" : "failed"} ${task.name} ${error}`)
		}
		await rest()
	}
}

process.on("SIGINT", () => (stopping = true))
watch().catch(error => console.log(`failed watch ${error}`))
await Promise.all([session, lock, transfer, order].map(repeat))
await eventually(cacheIsCurrent, "the watch and the listing differ")
process.exit(0)
