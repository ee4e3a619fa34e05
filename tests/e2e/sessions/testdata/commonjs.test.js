// A CommonJS application's test for Jest, whose require cannot load a module.
const { TableError } = require("pipelinedht")
const { LimitStore, SessionStore } = require("pipelinedht/express")
const { Table } = require("pipelinedht/node")

jest.setTimeout(60_000)

test("the stores work", async () => {
	const table = new Table()
	const sessions = new SessionStore(table)
	await sessions.set("jest", { user: "anna" })

	expect(await sessions.get("jest")).toEqual({ user: "anna" })
	expect(await new LimitStore(table, { prefix: "limits/" }).increment("jest")).toMatchObject({ totalHits: 1 })
	await expect(table.get("forbidden")).rejects.toBeInstanceOf(TableError)
})

test("mocking the package mocks the methods that the Node entry inherits", () => {
	jest.resetModules()
	jest.doMock("pipelinedht")
	const mocked = require("pipelinedht/node")

	expect(jest.isMockFunction(new mocked.Table().get)).toBe(true)
})
