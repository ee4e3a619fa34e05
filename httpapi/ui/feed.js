"use strict"
// This file keeps the keys on the screen true while other clients write. Watches say which keys change, and a
// Refresher then reads the list, its count or the value again. Whatever no current watch covers is polled.

const feeds = new Map() // by prefix
let movedAt = -Infinity // when the pointer last moved over the list

/** Feed watches a prefix until it is closed. */
class Feed {
	isCurrent = false
	#closer = new AbortController()

	/** @param {string} prefix */
	constructor(prefix) {
		this.prefix = prefix
		this.#run()
	}

	close() {
		this.#closer.abort()
	}

	async #run() {
		const {signal} = this.#closer
		while (!signal.aborted) {
			try {
				await this.#watch(signal)
			} catch (error) {
				if (signal.aborted) return
				if (!(error instanceof dht.TableError)) throw error
			}
			this.#setCurrent(false)
			await sleep(pause)
		}
	}

	/**
	 * #watch returns at a reset, because a new watch is cheaper than all the keys that would follow.
	 * @param {AbortSignal} signal
	 */
	async #watch(signal) {
		const onWait = () => this.#setCurrent(false), onCurrent = () => this.#setCurrent(true)
		let hasSynced = false
		for await (const {kind, key} of newTable().watch(clientKey(this.prefix), {since: "now", values: false, onWait, onCurrent, signal})) {
			if (kind === "reset") return
			if (kind !== "synced") takeChange(kind, pageKey(key))
			else if (!hasSynced) onCurrent()
			hasSynced ||= kind === "synced"
		}
	}

	/** @param {boolean} isCurrent */
	#setCurrent(isCurrent) {
		this.isCurrent = isCurrent
		invalidateKeys() // a change may have gone unreported
	}
}

// followKeys makes the feeds fit the view. A page that is hidden has none, because a browser has only six
// connections to a node, for all tabs together. The value has a feed of its own only if the list's does not cover it.
function followKeys() {
	const wanted = []
	if (!whyUnseen()) {
		if (isListReadable()) wanted.push(listed)
		if (isValueReadable() && !wanted.some(prefix => opened.startsWith(prefix))) wanted.push(opened)
	}
	closeFeeds(wanted)
	for (const prefix of wanted) {
		if (!feeds.has(prefix)) feeds.set(prefix, new Feed(prefix))
	}
}

/** @param {string[]} kept prefixes */
function closeFeeds(kept = []) {
	for (const [prefix, feed] of feeds) {
		if (kept.includes(prefix)) continue
		feed.close()
		feeds.delete(prefix)
	}
}

const isListReadable = () => listed !== null && !level.refused
const isValueReadable = () => Boolean(opened) && !isValueRefused
/** @type {(key: string) => boolean} */
const isWatched = key => feeds.values().some(feed => feed.isCurrent && key.startsWith(feed.prefix))

/** @returns {string} why the page does not read keys now; "" if it does */
function whyUnseen() {
	if (isLockedOut()) return "The page needs a token"
	return document.hidden || byID("keys").hidden ? "This view was hidden" : ""
}

// takeChange renews what shows a key. A write to a key in a folder of the list does not change the list.
function takeChange(event, key) {
	if (key === opened) valueRefresher.invalidate()
	if (listed === null || !key.startsWith(listed)) return
	countRefresher.invalidate()
	if (event === "delete" || !isInListedFolder(key)) listRefresher.invalidate()
}

/**
 * @param {string} key
 * @returns {boolean}
 */
function isInListedFolder(key) {
	let folder = folderBelow(listed, key, delimiters())
	while (folder && !level.folders.has(folder)) folder = folderBelow(folder, key, delimiters())
	return folder !== ""
}

/**
 * markerIn returns a Part's function mark for an element.
 * @param {string} id
 * @returns {Part["mark"]}
 */
function markerIn(id) {
	return (since, reason) => setText(byID(id), since && !isLockedOut() ? `Not updated since ${withAge(since)}. ${reason}.` : "")
}

const listRefresher = new Refresher({
	load: () => reasonOfFailure(listKeys(viewed)),
	isFollowed: () => isListReadable() && isWatched(listed),
	// No row moves away from a pointer that is on its way to it.
	obstacle: () => whyUnseen() || (performance.now() - movedAt < 600 ? "The list holds still while the pointer moves" : ""),
	pause: () => 1000 * (level?.requests ?? 1), // one page a second on average
	mark: markerIn("list-age"),
})

const countRefresher = new Refresher({
	load: () => reasonOfFailure(countKeys(listed)),
	isFollowed: () => isWatched(listed ?? ""),
	obstacle: () => whyUnseen() || (isListReadable() ? "" : "There is no list"),
	pause: () => 10_000,
	mark: since => { byID("total").hidden = since !== null || listed !== viewed || !isListReadable() },
})

const valueRefresher = new Refresher({
	load: () => reasonOfFailure(showValue()),
	isFollowed: () => !opened || isValueReadable() && isWatched(opened),
	obstacle: () => whyUnseen() || (isChanging ? "Your change is on its way" : ""),
	pause: () => 1000,
	mark: (since, reason) => markerIn("value-age")(opened ? since : null, reason),
})

const refreshers = [listRefresher, countRefresher, valueRefresher]

function invalidateKeys() {
	for (const refresher of refreshers) refresher.invalidate()
}

/** keepKeysCurrent runs several times a second. */
function keepKeysCurrent() {
	followKeys()
	for (const refresher of refreshers) refresher.tick()
}

list.onpointermove = () => { movedAt = performance.now() }
addEventListener("visibilitychange", followKeys)
