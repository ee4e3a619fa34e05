// The benchmark's site for Express, with the session settings of docs/guides/sessions.md. The arguments are the directory of
// our clients, the Cluster of ../app.go as JSON, and a port.

import { createRequire } from "node:module"

/** @typedef {{Store: string, Addresses: string[], Pool: number, Tuned: boolean}} Cluster */
/** @typedef {{session: {saves?: number}}} Request */
/** @typedef {{send(body: string): void}} Response */

const [clientDir, clusterJSON, port] = process.argv.slice(2)

// install-rivals.sh puts the packages above that directory.
const requirePackage = createRequire(clientDir)
const express = requirePackage("express")
const session = requirePackage("express-session")

/** @param {Cluster} cluster */
async function openStore({ Store, Addresses, Pool, Tuned }) {
	if (Store === "PostgreSQL") {
		const PostgresStore = requirePackage("connect-pg-simple")(session)
		const conObject = { connectionString: `postgres://bench@${Addresses[0]}/postgres`, max: Pool, idleTimeoutMillis: 0 }
		return new PostgresStore({ conObject, createTableIfMissing: true })
	}

	if (Store === "Redis") {
		// connect-redis can only be imported, not required. Importing it by name would miss the packages in bin.
		const { RedisStore } = await import(`${clientDir}/../../node_modules/connect-redis/dist/connect-redis.js`)
		const client = await requirePackage("redis").createClient({ url: `redis://${Addresses[0]}` }).connect()
		return new RedisStore({ client })
	}

	const { Table } = await import(`${clientDir}/javascript/node.js`)
	const { SessionStore } = await import(`${clientDir}/javascript/express.js`)
	if (Tuned) return new SessionStore(new Table(Addresses), { touchAfter: 60 })
	return new SessionStore(new Table(Addresses))
}

/**
 * @param {Request} request
 * @param {Response} response
 */
function view(request, response) {
	response.send(String(request.session.saves))
}

/** @type {typeof view} */
function save(request, response) {
	request.session.saves = (request.session.saves ?? 0) + 1
	view(request, response)
}

const store = await openStore(JSON.parse(clusterJSON))
const app = express()
app.use(session({ store, secret: "bench", cookie: { maxAge: 30 * 60_000 }, rolling: true, resave: false, saveUninitialized: false }))
app.get("/view", view)
app.get("/save", save)

// A visitor's connection must outlast the rounds of the other rows.
app.listen(Number(port), "127.0.0.1").keepAliveTimeout = 0
