// Appends b to the value of the key in its argument. See whole_test.go.

const [key, client] = process.argv.slice(2)
const { Table } = await import(client)
await new Table().update([key], records => ({ [key]: records.get(key).text + "b" }))
