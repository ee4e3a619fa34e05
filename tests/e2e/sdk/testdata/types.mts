// Calls that strict TypeScript must accept. They are compiled, and never run. See methods_test.go.

import { ConditionFailed, type Op, type Record, type Result, Table, TableError } from "../../../../httpapi/client/javascript/dht.js"

await new Table([], { merge: true }).update(["a"], r => { if (!r.get("a")) return {}; return { b: "1" } })
await new Table().update(["a"], async r => r.get("a") ? { a: null } : { b: "1" })
await new Table().update(["a"], async r => { if (!r.get("a")) return []; return [{ op: "add", key: "a" }] })

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
/** hasType<Want>()(value, true) compiles only if the value has exactly that type. */
declare function hasType<Want>(): <Got>(value: Got, isSame: Same<Got, Want>) => void

// Each result of a literal list has its own type.
const table = new Table()
const key = "k"
hasType<[Record | null, number, number, number | bigint, boolean, boolean]>()(await table.atomic([
	{ op: "get", key }, { op: "put", key, value: "v" }, { op: "add", key, by: -1, min: 0 }, { op: "add", key, by: 1n },
	{ op: "delete", key }, { op: "check", key, absent: true },
]), true)
hasType<[Record | null, Record | null | ConditionFailed, number | ConditionFailed]>()(await table.batch([
	{ op: "get", key }, { op: "get", key, version: 1 }, { op: "add", key },
]), true)
hasType<(Record | null)[]>()(await table.batch([key].map(key => ({ op: "get", key }))), true)
// @ts-expect-error
await table.atomic([{ op: "put", key, tll: 5 }])
// @ts-expect-error
await table.batch([{ op: "put", key, tll: 5 }])
// @ts-expect-error
await table.lock(key, undefined)

// Programs that were written before those types
declare const operations: Op[]
hasType<Result[]>()(await table.batch(operations), true)
hasType<Exclude<Result, TableError>[]>()(await table.atomic(operations), true)
hasType<Result[]>()(await table.batch(new Set(operations)), true)
const [version] = await table.batch([{ op: "put", key }])
if (version instanceof TableError) throw version
export const sums = (await table.atomic([{ op: "add", key }])) as number[]
export const pair = (await table.batch([{ op: "get", key }, { op: "add", key }])) as [Record, number]
export const all: Result[] = await table.batch([{ op: "get", key }, ...operations])
export class Logged extends Table {
	override async batch(operations: Iterable<Op> | AsyncIterable<Op>, options?: { signal?: AbortSignal }): Promise<Result[]> {
		return super.batch(operations, options)
	}

	override async atomic(operations: Iterable<Op>): Promise<Exclude<Result, TableError>[]> {
		return super.atomic(operations)
	}
}
