// The types of testing.js. They are not generated, because each installation from git would then download those of Node.

/// <reference lib="esnext.disposable" />

import type { Table } from "./dht.js"

/** A node for a test. Neither it nor its table depends on the DHT_ variables of this process. */
export interface TestNode extends AsyncDisposable {
	/** The node's URL. Put it in DHT_ADDR before the application creates its own Table. */
	readonly address: string
	readonly table: Table
	/** Ends the node, and with it all keys. A second call does nothing. */
	stop(): Promise<void>
}

/**
 * Starts an empty node, in memory and on a free port. It ends with stop(), or else with this process, however that ends.
 *
 * The program dht comes from the package pipelinedht-bin-PLATFORM-ARCH if the project has that, and otherwise from PATH.
 */
export function startNode(): Promise<TestNode>
