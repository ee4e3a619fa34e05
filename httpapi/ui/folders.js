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
 */

/**
 * What lies directly below a prefix, in byte order. If it is not complete, more may follow both folders and keys.
 * @typedef {{folders: Set<string>, keys: Entry[], isComplete: boolean, requests: number, refused?: string}} Level
 */

const entriesPerPage = 500

/**
 * readLevel lists the folders and keys directly below a prefix.
 * @param {string} prefix
 * @param {string[]} delimiters
 * @param {number} maxRequests
 * @param {(url: string | URL) => Promise<ListingPage>} readPage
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
