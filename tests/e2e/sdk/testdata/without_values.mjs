// Lists and watches the keys under large/ without their values. See idioms_test.go.

const { Table } = await import(process.argv[2])
const table = new Table()

const listed = await Array.fromAsync(table.records("large/", { values: false }))
const versions = new Map(listed.map(({ key, version }) => [key, version]))
let watched = 0
for await (const { kind, key, record } of table.watch("large/", { values: false })) {
	if (kind === "synced") break
	if (record?.version === versions.get(key)) watched++
}
console.log(`${versions.size} listed, ${watched} watched`)
