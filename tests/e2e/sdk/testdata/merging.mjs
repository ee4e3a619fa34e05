// The entry pipelinedht/node, but each table merges from its first call on. A program that ends
// without a merged call fails. See languages_test.go.

import { MergedReply } from "../../../../httpapi/client/javascript/frames.js"
import { Table as NodeTable } from "../../../../httpapi/client/javascript/node.js"

export * from "../../../../httpapi/client/javascript/node.js"

const transport = Symbol.for("pipelinedht.transport")
const warmUps = new Map() // by node

/** Makes the calls after which a node gets a shared connection. Their outcome does not matter. */
async function warmUp(node) {
	const table = new NodeTable(node, { timeout: 1 })
	for (let i = 0; i < 20; i++) {
		const status = await table.get("warm-up").then(() => 200, error => error.status)
		if (!status || status >= 500) return
	}
}

export class Table extends NodeTable {
	static merged = 0

	static [transport](merge) {
		const send = NodeTable[transport](merge)
		return async (node, message, control) => {
			if (message.mayMerge) {
				if (!warmUps.has(node)) warmUps.set(node, warmUp(node))
				await warmUps.get(node)
			}

			const reply = await send(node, message, control)
			if (reply instanceof MergedReply) Table.merged++
			return reply
		}
	}
}

process.on("exit", () => {
	if (Table.merged === 0) throw new Error("no call was merged")
})
