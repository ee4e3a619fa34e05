// The frameworks accept the stores' declarations.
import { rateLimit } from "express-rate-limit"
import session from "express-session"
import { LimitStore, SessionStore } from "pipelinedht/express"
import type { Table } from "pipelinedht/node"

import { table as required } from "./types.cjs"

const table: Table = required

session({ store: new SessionStore(table, { prefix: "shop/", ttl: 60, timeout: 5, touchAfter: 5 }), secret: "a secret" })
rateLimit({ store: new LimitStore(table, { prefix: "logins/", timeout: 5 }) })

const store = new SessionStore(table)
await store.get("id")
await store.get("id", undefined)
store.get("id", (_error, found) => found?.cookie)
store.get = (_id, callback) => callback(null, null)

// @ts-expect-error: the callback must be a function
store.get("id", 7)

export class Subclass extends SessionStore {
	override get(id: string, callback: (error: unknown) => void): void {
		super.get(id, callback)
	}
}

// @ts-expect-error: an address is no table
rateLimit({ store: new LimitStore("host:9876", { prefix: "logins/" }) })
// @ts-expect-error
rateLimit({ store: new LimitStore(table) })
