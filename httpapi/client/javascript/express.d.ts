// The types of express.js. They are not generated, because each installation from git would then download those of Express.

import { Store, type SessionData } from "express-session"
import type { Table } from "pipelinedht"

export interface StoreOptions {
	/** The prefix of the keys: by default "sessions/" or "limits/". Each application and each limiter needs its own. */
	prefix?: string
	/** Seconds for each call, 10 by default. */
	timeout?: number
}

export interface SessionStoreOptions extends StoreOptions {
	/** Seconds that an unused session lives if its cookie has no maxAge, a day by default. */
	ttl?: number
}

/** A store for express-session. No save or renewal brings back a session that has ended. */
export class SessionStore extends Store {
	constructor(table: Table, options?: SessionStoreOptions)
	get(id: string, callback: (error: any, session?: SessionData | null) => void): void
	set(id: string, session: SessionData, callback?: (error?: any) => void): void
	touch(id: string, session: SessionData, callback?: (error?: any) => void): void
	destroy(id: string, callback?: (error?: any) => void): void
}

/** A store for express-rate-limit. A client's window begins with its first hit. */
export class LimitStore {
	constructor(table: Table, options?: StoreOptions)
	readonly prefix: string
	init(options: { windowMs: number }): void
	get(client: string): Promise<{ totalHits: number, resetTime: Date } | undefined>
	increment(client: string): Promise<{ totalHits: number, resetTime: Date }>
	decrement(client: string): Promise<void>
	resetKey(client: string): Promise<void>
}
