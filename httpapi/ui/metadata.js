"use strict"
// This file gets the size and the content type of listed keys. A listing has neither unless it carries the values
// too, so each key costs a HEAD request. Only the rows on the screen get one.

/**
 * @typedef {object} RowMetadata
 * @property {string} key
 * @property {string} version the key's version, as the listing has it
 * @property {string} [loaded] the version that the row had at its last successful request
 * @property {number} requests
 * @property {number} notBefore the earliest time of the next request, by performance.now
 */

class MetadataLoader {
	// A browser has six connections to a node, and the status and the watch need theirs.
	static #parallel = 3
	// To answer a HEAD, a node fetches the whole value from its primary. So large values slow the requests down.
	static #bytesPerMillisecond = 32e3
	// A key that keeps changing, or whose request fails, is requested with exponential backoff, in milliseconds.
	static #minBackoff = 250
	static #maxBackoff = 10e3

	/** @type {Map<Element, RowMetadata>} */
	#rows = new Map()
	/** @type {Set<Element>} */
	#visible = new Set()
	#isLoading = false
	#head
	#show

	#observer = new IntersectionObserver(changes => {
		for (const {target, isIntersecting} of changes) {
			if (isIntersecting && this.#rows.has(target)) this.#visible.add(target)
			else this.#visible.delete(target)
		}
		this.#loadVisible()
	})

	/**
	 * @param {(key: string) => Promise<Response | undefined>} head sends the request; undefined means no response
	 * @param {(row: Element, size: number | undefined, type: string) => void} show
	 */
	constructor(head, show) {
		this.#head = head
		this.#show = show
	}

	/**
	 * track loads a row's metadata once it is on the screen, and again after its version has changed.
	 * @param {Element} row
	 * @param {string} key
	 * @param {string} version
	 */
	track(row, key, version) {
		const known = this.#rows.get(row)
		if (known) known.version = version
		else this.#rows.set(row, {key, version, requests: 0, notBefore: 0})
		this.#observer.observe(row)
		if (this.#visible.has(row)) this.#loadVisible()
	}

	/** @param {Element} row */
	forget(row) {
		this.#observer.unobserve(row)
		this.#visible.delete(row)
		this.#rows.delete(row)
	}

	async #loadVisible() {
		if (this.#isLoading) return
		this.#isLoading = true
		try {
			for (let outdated; (outdated = this.#outdated()).length > 0;) {
				const due = outdated.filter(([, known]) => known.notBefore <= performance.now()).slice(0, MetadataLoader.#parallel)
				const sizes = await Promise.all(due.map(([row, known]) => this.#load(row, known)))
				const bytes = sizes.reduce((sum, size) => sum + size, 0)
				const wait = due.length > 0 ? bytes / MetadataLoader.#bytesPerMillisecond : MetadataLoader.#minBackoff
				await new Promise(resolve => setTimeout(resolve, wait))
			}
		} finally {
			this.#isLoading = false
		}
	}

	/** @returns {[Element, RowMetadata][]} */
	#outdated() {
		return [...this.#rows].filter(([row, known]) => this.#visible.has(row) && known.loaded !== known.version)
	}

	/**
	 * @param {Element} row
	 * @param {RowMetadata} known
	 * @returns {Promise<number>} the size of the value; 0 if it is unknown
	 */
	async #load(row, known) {
		const {key, version} = known, response = await this.#head(key)
		known.notBefore = performance.now() + Math.min(MetadataLoader.#maxBackoff, MetadataLoader.#minBackoff * 2 ** known.requests++)
		if (!response?.ok) return 0
		known.loaded = version
		const length = response.headers.get("Content-Length") // a proxy that compresses drops it
		this.#show(row, length === null ? undefined : Number(length), response.headers.get("Content-Type") ?? "")
		return Number(length)
	}
}
