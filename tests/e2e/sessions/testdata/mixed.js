// The source of a bundle that imports the table and requires the stores. It prints how often it has the client.
import assert from "node:assert/strict"

import { Table } from "pipelinedht/node"

const { SessionStore } = require("pipelinedht/express")

async function main() {
	const table = new Table()
	await new SessionStore(table).touch("a session that has ended", {})
	await assert.rejects(new SessionStore(table, { prefix: "forbidden/" }).get("id"), { status: 503 })

	console.log(require("pipelinedht/node").Table === Table ? "one copy" : "two copies")
}

console.error = () => {} // The store logs the failure above.
main()
