// Runs a batch and transfers with a client that openapi-ts has generated. The arguments are a node's URL and a token.

import { client } from "./generated/client.gen.js"
import { batch, ready } from "./generated/sdk.gen.js"
import type { Answer, Operation } from "./generated/types.gen.js"

declare const process: { argv: string[] }

client.setConfig({ baseUrl: process.argv[2], headers: { Authorization: `Bearer ${process.argv[3]}` } })
const cluster = (await ready()).response?.headers.get("DHT-Cluster") ?? "missing"

/** Sends a transaction, or a batch if there is no idempotency key, and prints the results. */
async function send(label: string, operations: Operation[], idempotencyKey?: string): Promise<void> {
	const { data, error, response } = await batch({
		query: { atomic: idempotencyKey !== undefined },
		headers: { "DHT-Cluster": cluster, "Idempotency-Key": idempotencyKey, "DHT-Idempotency": idempotencyKey && "required" },
		body: operations.map(operation => JSON.stringify(operation)).join("\n"),
		bodySerializer: null,
		parseAs: "text",
	})

	const answers: Answer[] = (data ?? String(error)).trim().split("\n").map(line => JSON.parse(line))
	const results = answers.map(answer => answer.code ?? answer.value ?? "ok")
	console.log(label, response?.status, results.join(), response?.headers.get("DHT-Repeated") ?? "false")
}

function transfer(amount: number): Operation[] {
	return [{ op: "add", key: "anna", by: -amount, min: 0 }, { op: "add", key: "zoë", by: amount }]
}

await send("batch", [{ key: "anna", value: "100" }, { key: "zoë", value: "5000000000" }])
await send("transfer", transfer(30), "first")
await send("retry", transfer(30), "first")
await send("overdraft", transfer(71), "second")
