// CommonJS gets the same declarations as types.mts.
import { SessionStore } from "pipelinedht/express"
import { Table } from "pipelinedht/node"

export const table = new Table()
export const store = new SessionStore(table)
