// A user's program that has installed the JavaScript client. Its arguments are a node and a prefix for keys.

import { type Op, Table } from "pipelinedht"

declare const process: { argv: string[] }

const table = new Table(process.argv[2])
const prefix = process.argv[3]
await table.put(prefix + "name", "Ada")
const hits = await table.add(prefix + "hits", 2)
const keys: number = await table.lock(prefix + "lock", async lock => {
	console.log(`locked ${lock.token > 0}`)
	return table.count(prefix)
})
console.log(`hits ${hits} keys ${keys}`)
for await (const records of table.follow(prefix + "name")) {
	const name: string | undefined = records.get(prefix + "name")?.text
	console.log(name)
	if (name === "Grace") break
	await table.put(prefix + "name", "Grace", { version: "*" })
}
const exists: Op = { op: "check", key: prefix + "name", version: "*" }
await table.atomic([exists])
await table.renew(prefix + "name", 60, { version: "*" })
await table.delete(prefix + "name", { version: "*" })

/** Never called. It compiles only if arguments and results have types other than any. */
export async function misuse(): Promise<void> {
	// @ts-expect-error
	await table.get(7)
	// @ts-expect-error
	console.log((await table.get("k"))?.noSuchField)
	// @ts-expect-error
	for await (const records of table.follow(prefix)) records.push("k")
}
