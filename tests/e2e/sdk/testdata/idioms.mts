// A checkpoint store in today's TypeScript, against the node in DHT_ADDR. See idioms_test.go.

import { type Op, type Record, Table } from "../../../../httpapi/client/javascript/dht.js"

function expect(what: string, got: unknown, want: unknown): void {
	if (got !== want) throw new Error(`${what}: got ${got}, want ${want}`)
}

const minutes = (count: number) => Temporal.Duration.from({ minutes: count })
const table = new Table([], { timeout: minutes(1) })

// Durations, and bytes for Web Crypto
await table.put("ts/a", "state", { ttl: Temporal.Duration.from({ weeks: 1, hours: 24 }) })
await table.batch([{ op: "put", key: "ts/b", value: "state", ttl: minutes(5) }])
await table.renew("ts/b", minutes(60), { timeout: minutes(1) })
const [a, b] = (await Promise.all(["ts/a", "ts/b"].map(key => table.get(key)))) as Record[]
expect("days to live", Math.round(a.ttl! / 86400), 8)
expect("hours to live", Math.round(b.ttl! / 3600), 1)
expect("digest", new Uint8Array(await crypto.subtle.digest("SHA-256", a.bytes)).toHex().slice(0, 8), "4ba69735")

// A lock in a block
{
	await using lock = await table.lock("ts-lock", { ttl: minutes(1), wait: minutes(1), value: "me" })
	const holder = await table.lockHolder("ts-lock")
	expect("holder", holder?.token, lock.token)
	await crypto.subtle.digest("SHA-256", holder!.bytes)
}
expect("holder after the block", await table.lockHolder("ts-lock"), null)
expect("result of a task", (await table.lock("ts-lock", () => "done", { wait: 0 })).length, 4)

// A cleanup that downloads no value
async function* deletesUpTo(time: Date): AsyncGenerator<Op> {
	for await (const { key, version, modified } of table.records("ts/", { values: false })) {
		if (modified <= time) yield { op: "delete", key, version }
	}
}
expect("deleted too early", (await table.batch(deletesUpTo(new Date(Date.now() - 3600_000)))).length, 0)
expect("deleted", String(await table.batch(deletesUpTo(new Date(Date.now() + 3600_000)))), "true,true")

/** Never called. It compiles only if these calls are type errors. */
export async function misuse(): Promise<void> {
	// @ts-expect-error
	await table.put("k", "v", { ttl: Temporal.Now.instant() })
	// @ts-expect-error
	await table.lock("k", { ttl: 1 }, () => {})
}
