// The frameworks accept the stores' declarations.
import { rateLimit } from "express-rate-limit"
import session from "express-session"
import { LimitStore, SessionStore } from "pipelinedht/express"
import { Table } from "pipelinedht/node"

declare const table: Table

session({ store: new SessionStore(table, { prefix: "shop/", ttl: 60, timeout: 5 }), secret: "a secret" })
rateLimit({ store: new LimitStore(table, { prefix: "logins/", timeout: 5 }) })

// @ts-expect-error: an address is no table
rateLimit({ store: new LimitStore("host:9876") })
