"use strict"
// This file shows what fills a folder. The nodes read each of its keys for that, so only a click starts it.

/**
 * A line of GET /db?sizes. All but the last have only the total so far.
 * @typedef {{keys: number, bytes: number}} Size
 * @typedef {Size & {prefix?: string, prefix64?: string, key?: string, key64?: string}} SizeEntry
 * @typedef {Size & {largest?: SizeEntry[], rest?: Size & {names: number}, done?: boolean}} SizeReport
 */

/**
 * What the view needs of the page. Names are percent-encoded.
 * @typedef {object} SizesPage
 * @property {(url: string, options: {signal: AbortSignal}) => Promise<Response>} ask
 * @property {(response: Response) => Promise<string>} refusal
 * @property {(tag: string, properties: object, ...children: (Node | string)[]) => HTMLElement} element
 * @property {(text?: string, base64?: string) => string} keyOf
 * @property {(name: string) => string} readable
 * @property {(prefix: string, key?: string) => string} linkTo
 * @property {(bytes: number) => string} inBytes
 * @property {(time: Date) => HTMLElement} ageOf
 * @property {(number: number, one: string, many?: string) => string} count
 */

/** SizesView shows the largest folders and keys below a prefix. */
class SizesView {
	#request = new AbortController()
	/** @type {string | null} The folder that was clicked in the view, whose sizes follow once it is listed. */
	#clicked = null

	/**
	 * @param {HTMLElement} panel
	 * @param {HTMLElement} button
	 * @param {SizesPage} page
	 */
	constructor(panel, button, page) {
		this.panel = panel
		this.button = button
		this.page = page
	}

	/**
	 * toggle opens or closes the view.
	 * @param {string} prefix
	 * @param {string[]} delimiters
	 */
	toggle(prefix, delimiters) {
		if (this.panel.hidden) this.#open(prefix, delimiters)
		else this.close()
	}

	/**
	 * follow is called when the page lists another folder. The view stays open only if the user came through it.
	 * @param {string} prefix
	 * @param {string[]} delimiters
	 */
	follow(prefix, delimiters) {
		const isWanted = prefix === this.#clicked
		this.close()
		if (isWanted) this.#open(prefix, delimiters)
	}

	/** close also ends the nodes' work. */
	close() {
		this.#request.abort()
		this.#clicked = null
		this.panel.hidden = true
		this.button.ariaExpanded = "false"
	}

	/**
	 * @param {string} prefix
	 * @param {string[]} delimiters
	 */
	async #open(prefix, delimiters) {
		const {ask, refusal, element, inBytes, count, ageOf} = this.page
		const summary = element("p", {role: "status"}, "Adding up…")
		const refresh = element("button", {onclick: () => this.#open(prefix, delimiters)}, "Refresh")
		this.panel.replaceChildren(element("header", {}, summary, refresh))
		this.panel.hidden = false
		this.button.ariaExpanded = "true"

		// The page's only choice of several delimiters is the node's default.
		const delimiter = delimiters.length > 1 ? "" : `&delimiter=${delimiters.join("")}`
		this.#request.abort()
		this.#request = new AbortController()
		const begun = new Date()
		try {
			const response = await ask(`db?sizes&prefix=${prefix}${delimiter}`, {signal: this.#request.signal})
			if (!response.ok || !response.body) {
				summary.textContent = await refusal(response)
				return
			}

			const report = await readSizes(response.body, total => {
				summary.textContent = `${inBytes(total.bytes)} in ${count(total.keys, "key")} so far…`
			})
			const size = `${inBytes(report.bytes)} in ${count(report.keys, "key")}, of one replica and before compression`
			summary.replaceChildren(`${size}. Measured at `, ageOf(begun), ".")
			this.panel.append(this.#list(prefix, report))
		} catch {
			summary.textContent = "No response. Try again."
		}
	}

	/**
	 * @param {string} prefix
	 * @param {SizeReport} report
	 * @returns {HTMLElement}
	 */
	#list(prefix, {largest = [], rest, bytes}) {
		const {element, inBytes, count} = this.page
		/** @type {(name: HTMLElement, size: Size) => HTMLElement} */
		const row = (name, size) => element("li", {}, name,
			element("progress", {max: bytes, value: size.bytes, ariaHidden: "true"}),
			element("b", {}, inBytes(size.bytes)), element("small", {}, count(size.keys, "key")))

		const rows = largest.map(entry => row(this.#link(prefix, entry), entry))
		if (rest) rows.push(row(element("span", {}, count(rest.names, "more", "more")), rest))
		return element("ul", {}, ...rows)
	}

	/**
	 * @param {string} prefix
	 * @param {SizeEntry} entry
	 * @returns {HTMLElement}
	 */
	#link(prefix, entry) {
		const {element, keyOf, readable, linkTo} = this.page
		const name = keyOf(entry.key ?? entry.prefix, entry.key64 ?? entry.prefix64)
		const text = element("bdi", {}, readable(name))
		if (entry.key ?? entry.key64) return element("a", {href: linkTo(prefix, name), className: "key"}, text)
		return element("a", {href: linkTo(name), onclick: () => { this.#clicked = name }}, text)
	}
}

/**
 * readSizes returns the last line of a response, and throws if that never comes.
 * @param {NonNullable<Response["body"]>} body
 * @param {(total: Size) => void} progress
 * @returns {Promise<SizeReport>}
 */
async function readSizes(body, progress) {
	const reader = body.pipeThrough(new TextDecoderStream()).getReader()
	let unfinished = ""
	for (;;) {
		const {done, value} = await reader.read()
		if (done) throw new Error("the response is truncated")

		const lines = (unfinished + value).split("\n")
		unfinished = lines.pop() ?? ""
		for (const line of lines) {
			/** @type {SizeReport} */
			const report = JSON.parse(line)
			if (report.done) return report
			progress(report)
		}
	}
}
