// Uses two test nodes, and stops only one. With the argument "kill", it then kills itself.

import { ConditionFailed } from "pipelinedht"
import { startNode, type TestNode } from "pipelinedht/testing"

declare const process: { argv: string[], pid: number, kill(pid: number, signal: string): void }

const kept: TestNode = await startNode()
await kept.table.put("k", "kept")

let stopped: TestNode
{
	await using node = await startNode()
	stopped = node
	await node.table.put("k", "v", { absent: true })
	console.log(await node.table.put("k", "v", { absent: true }).catch(error => error instanceof ConditionFailed))
}
console.log(await fetch(stopped.address).then(() => "running", () => "stopped"))
await stopped.stop()
console.log((await kept.table.get("k"))?.text)

if (process.argv[2] === "kill") process.kill(process.pid, "SIGKILL")
