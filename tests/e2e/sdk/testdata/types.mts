// Calls that strict TypeScript must accept. They are compiled, and never run. See methods_test.go.

import { Table } from "../../../../httpapi/client/javascript/dht.js"

await new Table([], { merge: true }).update(["a"], r => { if (!r.get("a")) return {}; return { b: "1" } })
await new Table().update(["a"], async r => r.get("a") ? { a: null } : { b: "1" })
await new Table().update(["a"], async r => { if (!r.get("a")) return []; return [{ op: "add", key: "a" }] })
