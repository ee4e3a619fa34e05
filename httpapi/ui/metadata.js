"use strict"
// This file gets the size and the content type of listed keys, and their values if they are small. A listing has these only
// with all values, however large. So each row on the screen costs a HEAD request, and for a small value a GET.

/**
 * @typedef {object} RowMetadata
 * @property {string} key
 * @property {string} version the key's version, as the listing has it
 * @property {string} [loaded] the version that the row had at its last successful request
 * @property {number} failures of the requests since the last success
 * @property {number} notBefore the earliest time of the next request, by performance.now
 */

/**
 * declaredSize returns a value's size in bytes, or undefined if the response headers do not give it. A compressing proxy
 * drops Content-Length, or replaces it with the compressed size, and some proxies remove DHT-Length.
 * @param {Headers} headers
 * @returns {number | undefined}
 */
function declaredSize(headers) {
	const length = headers.get("DHT-Length") ?? (headers.has("Content-Encoding") ? null : headers.get("Content-Length"))
	return length === null ? undefined : Number(length)
}

class MetadataLoader {
	// A browser has six connections to a node, and the status and the watch need theirs.
	static #parallel = 3
	// To answer a HEAD, a node fetches the whole value from its primary. So large values slow the requests down.
	static #bytesPerMillisecond = 32e3
	// A failed request is repeated with exponential backoff, in milliseconds.
	static #minBackoff = 250
	static #maxBackoff = 10e3
	static #maxValueBytes = 16 * 1024

	/** @type {Map<Element, RowMetadata>} */
	#rows = new Map()
	/** @type {Set<Element>} */
	#visible = new Set()
	#isLoading = false
	#request
	#show

	#observer = new IntersectionObserver(changes => {
		for (const {target, isIntersecting} of changes) {
			if (isIntersecting && this.#rows.has(target)) this.#visible.add(target)
			else this.#visible.delete(target)
		}
		this.#loadVisible()
	})

	/**
	 * @param {(key: string, method: string) => Promise<Response | undefined>} request undefined means no response
	 * @param {(row: Element, size: number | undefined, type: string, value?: Uint8Array) => void} show
	 */
	constructor(request, show) {
		this.#request = request
		this.#show = show
	}

	/**
	 * track loads a row's metadata once it is on the screen, and again after its version has changed. Until then the
	 * row has the class "outdated".
	 * @param {Element} row
	 * @param {string} key
	 * @param {string} version
	 */
	track(row, key, version) {
		const known = this.#rows.get(row)
		if (known) known.version = version
		else this.#rows.set(row, {key, version, failures: 0, notBefore: 0})
		row.classList.toggle("outdated", known?.loaded !== version)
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
		const {key, version} = known, response = await this.#request(key, "HEAD")
		const size = response?.ok ? declaredSize(response.headers) : undefined
		const isSmall = size !== undefined && size <= MetadataLoader.#maxValueBytes
		const value = isSmall ? await this.#readValue(key) : undefined
		if (!response?.ok || isSmall && !value) {
			known.notBefore = performance.now() + Math.min(MetadataLoader.#maxBackoff, MetadataLoader.#minBackoff * 2 ** known.failures++)
			return 0
		}

		known.loaded = version
		known.failures = 0
		row.classList.remove("outdated")
		this.#show(row, size, response.headers.get("Content-Type") ?? "", value)
		return size ?? 0
	}

	/**
	 * @param {string} key
	 * @returns {Promise<Uint8Array | undefined>} undefined if the request has failed
	 */
	async #readValue(key) {
		const response = await this.#request(key, "GET")
		if (!response?.ok) return undefined
		const value = await response.bytes().catch(() => undefined)
		return value?.length === declaredSize(response.headers) ? value : undefined
	}
}
