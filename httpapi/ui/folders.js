"use strict"
// This file groups keys into folders. All keys, prefixes and delimiters here are percent-encoded.
//
// A listing of the node takes one delimiter, and has folders and keys mixed, in byte order. The page wants several
// delimiters, and the folders first. So it reads ahead, by a bounded number of requests, and groups the rest itself.

/**
 * A line of a listing: a key, or a common prefix, which has only a name.
 * @typedef {{name: string, etag?: string, modified?: string, expiry?: number}} Entry
 */

/**
 * The response to one request. next is the URL of the following page, and refused the reason for a failure.
 * @typedef {{entries: Entry[], next?: string | URL, refused?: string}} ListingPage
 * @typedef {(url: string | URL) => Promise<ListingPage>} ReadPage
 */

/**
 * What lies directly below a prefix, in byte order. If it is not complete, more may follow both folders and keys.
 * @typedef {{folders: Set<string>, keys: Entry[], isComplete: boolean, requests: number, refused?: string}} Level
 */

const entriesPerPage = 500
const maxCompactedFolders = 12 // in one list, because each costs a request or more

/**
 * readLevel lists the folders and keys directly below a prefix.
 * @param {string} prefix
 * @param {string[]} delimiters
 * @param {number} maxRequests
 * @param {ReadPage} readPage
 * @returns {Promise<Level>}
 */
async function readLevel(prefix, delimiters, maxRequests, readPage) {
	/** @type {Level} */
	const level = {folders: new Set(), keys: [], isComplete: false, requests: 0}
	const start = `db?prefix=${prefix}&limit=${entriesPerPage}`
	let delimiter = delimiters.at(0)
	/** @type {string | URL} */
	let url = delimiter ? `${start}&delimiter=${delimiter}` : start
	while (level.requests < maxRequests) {
		level.requests++
		const {entries, next, refused} = await readPage(url)
		if (refused) return {...level, folders: new Set(), keys: [], isComplete: true, refused}
		let folder = ""
		for (const entry of entries) {
			folder = folderBelow(prefix, entry.name, delimiters)
			if (folder) level.folders.add(folder)
			else level.keys.push(entry)
		}
		if (!next) return {...level, isComplete: true}
		url = next
		// The page has ended in a folder of another delimiter, which may hold millions of keys. With that delimiter,
		// and the folder as the cursor, the node skips them.
		const other = delimiters.find(other => other !== delimiter && folder.endsWith(other))
		if (other) {
			delimiter = other
			url = `${start}&delimiter=${delimiter}&after=${folder}`
		}
	}
	return level
}

/**
 * compactFolders replaces each folder by the end of its chain, unless there are too many.
 * @param {Set<string>} folders
 * @param {Set<string>} shown the folders on the screen; they stay as they are, which spares their requests
 * @param {string[]} delimiters
 * @param {ReadPage} readPage
 * @returns {Promise<Set<string>>}
 */
async function compactFolders(folders, shown, delimiters, readPage) {
	if (folders.size > maxCompactedFolders) return folders
	const ends = Array.from(folders, folder => shown.has(folder) ? folder : chainEnd(folder, delimiters, readPage))
	return new Set(await Promise.all(ends))
}

/**
 * chainEnd returns the deepest folder that holds all keys of a folder, such as cache:https://shop/ for cache:.
 * It starts with the folder of the first key, and goes up as long as another key follows.
 * @param {string} folder
 * @param {string[]} delimiters
 * @param {ReadPage} readPage
 * @returns {Promise<string>}
 */
async function chainEnd(folder, delimiters, readPage) {
	const oneKey = `db?prefix=${folder}&limit=1`
	const [first] = (await readPage(oneKey)).entries
	let end = first ? folderOf(first.name, delimiters) : folder
	while (end.length > folder.length) {
		const {entries: [next], refused} = await readPage(`${oneKey}&after=${end}%FF`)
		if (refused) break
		if (!next) return end
		do {
			end = parentOf(end, delimiters)
		} while (!next.name.startsWith(end))
	}
	return folder
}

/**
 * branchAbove returns the nearest folder around a prefix that holds other keys too, so that the way up skips a chain.
 * @param {string} prefix
 * @param {string[]} delimiters
 * @param {ReadPage} readPage
 * @returns {Promise<string>}
 */
async function branchAbove(prefix, delimiters, readPage) {
	let branch = ""
	for (let depth = 0; depth < maxCompactedFolders; depth++) {
		const below = folderBelow(branch, prefix, delimiters)
		if (below === "" || below === prefix) return branch
		const end = await chainEnd(below, delimiters, readPage)
		if (end.startsWith(prefix)) return branch
		branch = prefix.startsWith(end) ? end : below
	}
	return parentOf(prefix, delimiters)
}

/**
 * folderBelow returns the folder directly below a prefix that holds a key, or "" if the key itself lies there.
 * @param {string} prefix
 * @param {string} key
 * @param {string[]} delimiters
 * @returns {string}
 */
function folderBelow(prefix, key, delimiters) {
	const ends = delimiters.flatMap(delimiter => {
		const at = key.indexOf(delimiter, prefix.length)
		return at < 0 ? [] : [at + delimiter.length]
	})
	return ends.length > 0 ? key.slice(0, Math.min(...ends)) : ""
}

/**
 * folderOf returns the beginning of a key or prefix, up to its last delimiter.
 * @param {string} key
 * @param {string[]} delimiters
 * @returns {string}
 */
function folderOf(key, delimiters) {
	const ends = delimiters.map(delimiter => key.includes(delimiter) ? key.lastIndexOf(delimiter) + delimiter.length : 0)
	return key.slice(0, Math.max(0, ...ends))
}

/**
 * parentOf returns the folder around a prefix.
 * @param {string} prefix
 * @param {string[]} delimiters
 * @returns {string}
 */
function parentOf(prefix, delimiters) {
	const last = delimiters.find(delimiter => prefix.endsWith(delimiter)) ?? ""
	return folderOf(prefix.slice(0, prefix.length - last.length), delimiters)
}

/**
 * canonicalKey encodes a key from the address bar as the page does. People type user:7 for user%3A7.
 * @param {string} typed
 * @returns {string}
 */
function canonicalKey(typed) {
	return typed.replace(/%([0-9a-f]{2})|[^]/gi, (part, hex) => {
		const byte = hex ? parseInt(hex, 16) : part.charCodeAt(0)
		return byte < 0x80 ? encodeURIComponent(String.fromCharCode(byte)) : part.toUpperCase()
	})
}
