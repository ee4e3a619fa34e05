"use strict"
// This file keeps the keys on the screen true while other clients write. A feed of the node says which keys
// change. The page then reads the list or the value again, at most once a second.

let followed = null // the prefix whose changes the feed reports; null if there is no feed
let feed = new AbortController() // ends the feed
let movedAt = -Infinity // when the pointer last moved over the list

// followKeys makes the feed fit the view. A page that is hidden has none, because a browser has only six
// connections to a node, for all tabs together. A feed that hangs is replaced.
function followKeys(hangs = false) {
	const wanted = document.hidden || byID("keys").hidden || listed === null ? null : sharedPrefix(listed, opened || listed)
	if (wanted === followed && !hangs) return
	feed.abort()
	feed = new AbortController()
	followed = wanted
	if (wanted !== null) readFeed(wanted, feed.signal)
}

// sharedPrefix returns the prefix that two keys share. It cuts no percent-encoded byte in two.
function sharedPrefix(key, other) {
	let length = 0
	while (length < key.length && key[length] === other[length]) length++
	return key.slice(0, length).replace(/%.?$/, "")
}

async function readFeed(prefix, signal) {
	while (!signal.aborted) {
		const isAllowed = await quietly(takeChanges(`db?prefix=${prefix}&watch&since=now&values=false`, signal))
		if (isAllowed === false) return
		await sleep(pause)
	}
}

// takeChanges reads a feed until it ends. It returns false if the token may not read all of its keys.
async function takeChanges(url, signal) {
	const response = await ask(url, {signal, headers: {Accept: "application/x-ndjson"}})
	if (!response.ok) return response.status !== 403
	const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
	let rest = "", isNew = true, part
	while (!(part = await answered(reader.read())).done) {
		const lines = (rest + part.value).split("\n")
		rest = lines.pop()
		for (const {event, key, key64} of lines.filter(Boolean).map(line => JSON.parse(line))) {
			if (event === "put" || event === "delete") takeChange(event, keyOf(key, key64))
			else if (isNew || event === "reset") { // something may have changed before the feed began
				isNew = false
				renewList()
				renewValue()
			}
		}
	}
}

// takeChange renews what shows a key. A write to a key in a folder of the list does not change the list.
function takeChange(event, key) {
	if (key === opened) renewValue()
	if (listed === null || !key.startsWith(listed)) return
	countSoon()
	if (event === "delete" || !isInListedFolder(key)) renewList()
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

// renewer returns a function that calls read soon, but at most once a second.
function renewer(read) {
	let isWanted = false, isBusy = false
	return async () => {
		isWanted = true
		if (isBusy) return
		isBusy = true
		while (isWanted) {
			isWanted = false
			await quietly(read())
			await sleep(1000)
		}
		isBusy = false
	}
}

const renewList = renewer(async () => {
	while (performance.now() - movedAt < 600) await sleep(200) // no row moves away from a pointer that is on its way to it
	if (listed === null || byID("keys").hidden) return
	const prefix = listed
	await listKeys(prefix)
	for (let i = 1; i < level.requests && prefix === listed; i++) await sleep(1000) // one page a second on average
})

// What the user is changing stays. The node says on saving if another client was faster.
const renewValue = renewer(async () => {
	if (opened && editor.hidden) await showValue()
})

list.onpointermove = () => { movedAt = performance.now() }
addEventListener("visibilitychange", () => followKeys())
