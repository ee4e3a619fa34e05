// Calls the node in DHT_ADDR while other work blocks every turn of the event loop. See connections_test.go.

/** @type {typeof import("../../../../httpapi/client/javascript/dht.js")} */
const { Table } = await import(process.argv[process.argv.length - 1])
const table = new Table([], { merge: false }) // Multiplexing would open a connection of its own.

const neverNotified = new Int32Array(new SharedArrayBuffer(4))
const otherWork = setInterval(() => Atomics.wait(neverNotified, 0, 0, 5), 1)

for (let round = 0; round < 20; round++) {
	await table.put("k", "v")
	await table.get("k")
	await table.batch([{ op: "get", key: "k" }])
	await table.atomic([{ op: "get", key: "k" }])
	for await (const key of table.keys("k")) console.log(key)
}
clearInterval(otherWork)
