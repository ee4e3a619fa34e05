// A user's program with a client that openapi-ts has generated from /openapi.json. Its argument is a node's URL.

import { client } from "./generated/client.gen.js"
import { deleteKey, getKey, listKeys, postKey, putKey, renewKey } from "./generated/sdk.gen.js"

declare const process: { argv: string[] }

client.setConfig({ baseUrl: process.argv[2], throwOnError: true })

async function hex(value: Blob | undefined): Promise<string> {
	if (value === undefined) return "nothing"
	return [...new Uint8Array(await value.arrayBuffer())].map(byte => byte.toString(16).padStart(2, "0")).join("")
}

const path = { key: "files/é 50%" }
const body = new Blob([Uint8Array.from({ length: 256 }, (_, byte) => byte)])
await putKey({ path, body })
console.log("get", await hex((await getKey({ path })).data))
const renewed = await renewKey({ path, headers: { "DHT-TTL": "1h", Prefer: "return=representation" } })
console.log("renew", await hex(renewed.data))

await postKey({ path: { key: "files/empty" }, body: new Blob([]) })
console.log(`empty "${await hex((await getKey({ path: { key: "files/empty" } })).data)}"`)
await deleteKey({ path: { key: "files/empty" } })

const sum: string | undefined = (await postKey({ path: { key: "hits" }, query: { add: 2 } })).data
console.log("add", sum)

const headers = { Accept: "application/json" }
const query = { prefix: "files/", values: false, count: false, watch: false, snapshot: false }
console.log("list", JSON.stringify((await listKeys({ headers, query })).data))
console.log("count", JSON.stringify((await listKeys({ headers, query: { ...query, count: true } })).data))
