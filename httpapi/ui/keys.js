"use strict"
// This file shows the list of keys. The URL of the page has the present view: #keys/PREFIX/KEY, and
// #keys/PREFIX/ for a new key. So links, the back button and bookmarks work. Keys may have any bytes. So the
// page keeps them percent-encoded, and decodes them only to show them.

let listed = null // the prefix whose keys are listed
let viewed = null // the prefix in the URL; it is listed once the node has answered
let listings = 0 // number of listings that were requested
let level = null // the folders and keys below the prefix, as readLevel returns them
let above = "" // the prefix that the way up leads to
let maxRows = 0 // how many of them the list shows
let maxRequests = 0 // how many pages a listing may read
let opened = null // the key whose value is shown; "" for a new key; null for none
let unanswered = false // the node did not answer the request for the present view
let isValueStale = false // the opened key must be read again, unless the user is editing it
let inPrefixField = "" // the prefix that the text in the field Prefix stands for

const browse = byID("browse"), list = byID("list")
const rowsPerStep = 200, requestsPerStep = 10 // at first, and for each "Show more"
const delimiters = () => Array.from(browse.delimiter.value, encodeURIComponent)
const linkTo = (prefix, key = null) => `#keys/${prefix}${key === null ? "" : "/" + key}`

// keyOf returns a key or prefix in the form of this page. The node sends keys that are not UTF-8 in base64.
function keyOf(text, base64) {
	if (base64 === undefined) return encodeURIComponent(text)
	return atob(base64).replace(/[^]/g, byte => byte < "\x80" ? encodeURIComponent(byte) : "%" + byte.charCodeAt(0).toString(16).toUpperCase())
}

// readable returns a key for people. Characters that are invisible, or change the direction of the text, stay
// percent-encoded. So do all spaces but a single one between two words.
function readable(key) {
	let text
	try {
		text = decodeURIComponent(key)
	} catch {
		text = key.replace(/%[0-7]./g, decodeURIComponent) // it is not UTF-8
	}
	const invisible = /^ +| +$| {2,}|(?! )[\p{Cc}\p{Z}\u00ad\u061c\u200b\u200e\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]/gu
	return text.replace(invisible, encodeURIComponent)
}

/**
 * typedKey returns the key for the text of a field that the page has filled with readable(prefix). What is left of that
 * text stands for the original bytes, and what the user has added is taken literally.
 * @param {string} text
 * @param {string} prefix
 * @returns {string}
 */
function typedKey(text, prefix) {
	while (!text.startsWith(readable(prefix))) prefix = parentOf(prefix, delimiters())
	return prefix + encodeURIComponent(text.slice(readable(prefix).length))
}

async function showView() {
	const [view, prefix = "", key = null] = location.hash.slice(1).split("/").map(canonicalKey)
	byID("all-nodes").hidden = view === "keys"
	byID("keys").hidden = view !== "keys"
	for (const link of document.querySelectorAll("nav a")) {
		link.ariaCurrent = link.hash.startsWith("#" + (view || "nodes")) ? "page" : null
	}
	if (view !== "keys") return followKeys()
	if (key !== opened && !mayDiscardEdit()) return history.back()
	byID("to-keys").href = location.hash // so that a look at the nodes loses nothing
	document.body.ariaBusy = "true"
	viewed = prefix
	if (prefix !== inPrefixField) {
		clearTimeout(typing)
		inPrefixField = prefix
		browse.prefix.value = readable(prefix)
	}
	try {
		const last = listed, isInList = list.contains(document.activeElement)
		if (prefix !== listed) await listKeys(prefix)
		if (prefix !== viewed || prefix !== listed) return // a later call shows another view
		const before = list.querySelector("[aria-current]")
		markOpened(key)
		const mustOpen = key !== opened || isValueStale && !isEdited()
		isValueStale = false
		if (mustOpen) await openKey(key)
		if (key === null && document.activeElement !== browse.prefix) (before ?? (isInList && last !== prefix ? linkIn(last) : null))?.focus()
	} catch (error) {
		if (!(error instanceof NoAnswer)) throw error
		unanswered = true
	}
	document.body.ariaBusy = null
	followKeys()
}

// linkIn returns the link to go on with in a new list: the folder that the user came from, or the first one.
const linkIn = last => Array.from(list.querySelectorAll("a")).find(link => link.hash === linkTo(last)) ?? list.querySelector("a")

// reload shows a view, and reads all its data again.
function reload(hash) {
	unanswered = false
	listed = null
	isValueStale = true
	if (location.hash === hash) showView()
	else location.hash = hash
}

/** clearKeys removes the list and the value from the page, and ends the feed. An unsaved edit stays. */
function clearKeys() {
	listed = null
	listings++
	followKeys()
	replaceRows([])
	sizes.close()
	for (const id of ["total", "listed"]) setText(byID(id), "")
	byID("more").hidden = byID("delete-all").hidden = true
	clearValue()
	if (!isEdited()) openKey(null)
}

// readList reads a page of a list, and more pages until there are enough records or the list ends.
async function readList(page, enough) {
	const lines = []
	do {
		const response = await ask(page, {headers: {Accept: "application/x-ndjson"}, seconds: 30})
		if (!response.ok) return {refused: await refusal(response), lines: []}
		lines.push(...(await answered(response.text())).split("\n").filter(Boolean))
		const next = response.headers.get("Link")?.match(/<(.+)>; rel="next"/)?.[1]
		page = next && new URL(next, response.url)
	} while (page && lines.length < enough)
	return {lines, next: page}
}

// entryOf converts a line of a listing for readLevel.
function entryOf(line) {
	const {key, key64, prefix, prefix64, etag, modified, ttl} = JSON.parse(line)
	return {name: keyOf(key ?? prefix, key64 ?? prefix64), etag, modified, expiry: ttl && Date.now() + ttl * 1000}
}

// listKeys lists the keys with a prefix. If they are listed already, it only changes what is different. If the
// user opens another prefix meanwhile, it changes nothing.
async function listKeys(prefix) {
	const isRenewal = prefix === listed, asked = isRenewal ? listings : ++listings
	const isOutdated = () => asked !== listings || prefix !== (isRenewal ? listed : viewed) // the user has opened another view
	const readPage = async url => {
		if (isOutdated()) return {entries: []}
		const {refused, lines, next} = await readList(url, 0)
		return {refused, entries: lines.map(entryOf), next}
	}
	const found = await readLevel(prefix, delimiters(), isRenewal ? maxRequests : requestsPerStep, readPage)
	found.folders = await compactFolders(found.folders, isRenewal ? level.folders : new Set(), delimiters(), readPage)
	const branch = isRenewal ? above : await branchAbove(prefix, delimiters(), readPage)
	if (isOutdated()) return
	countSoon(!isRenewal)
	listed = prefix
	level = found
	above = branch
	if (!isRenewal) [maxRows, maxRequests] = [rowsPerStep, requestsPerStep]
	drawList()
	if (!isRenewal) sizes.follow(prefix, delimiters())
	byID("new").href = linkTo(prefix, "")
	byID("back").href = linkTo(prefix)
	byID("delete-all").hidden = !prefix || levelSize() === 0
}

// countSoon counts the keys of a folder that the user has opened, and then at most every 10 seconds.
function countSoon(isOpened = false) {
	if (isOpened) counting = clearTimeout(counting)
	counting ??= setTimeout(() => {
		counting = undefined
		if (listed !== null) quietly(countKeys(listed))
	}, isOpened ? 0 : 10000)
}

let counting // timer

// countKeys shows how many keys have a prefix. If there are many, it counts them in some partitions only,
// because keys are spread evenly.
async function countKeys(prefix) {
	const most = 5000, {lines, next} = await readList(`db?prefix=${prefix}&limit=${most}`, most)
	const text = next ? `about ${count(await estimateKeys(prefix), "key")}` : lines.length > 0 ? count(lines.length, "key") : ""
	if (prefix === listed) setText(byID("total"), text)
}

async function estimateKeys(prefix) {
	while (!ring) await sleep(200)
	const partitions = ring.table.length, sample = Math.min(32, partitions)
	const enough = 20000 // keys, for two right digits
	let keys = 0, counted = 0
	for (; counted < sample && keys < enough && prefix === listed; counted++) {
		const partition = Math.floor(counted * partitions / sample)
		const response = await ask(`db?prefix=${prefix}&partition=${partition}&count`, {seconds: 30})
		if (!response.ok) throw new NoAnswer(await refusal(response))
		keys += Number(await answered(response.text()))
	}
	return Number((keys * partitions / counted).toPrecision(2))
}

const sizes = new SizesView(byID("sizes"), byID("show-sizes"), {ask, refusal, element, keyOf, readable, linkTo, inBytes, count})
byID("show-sizes").onclick = () => sizes.toggle(viewed, delimiters())

const levelSize = () => level.folders.size + level.keys.length

byID("more").onclick = async () => {
	if (listed === null) return // another list is on its way
	maxRows = Math.min(maxRows, levelSize()) + rowsPerStep
	if (level.isComplete || maxRows <= levelSize()) return drawList()
	maxRequests = level.requests + requestsPerStep
	listings++ // a renewal under way would not have these pages
	await listKeys(listed)
}

// drawList shows the folders, and then the keys.
function drawList() {
	const {folders, keys, isComplete, refused = ""} = level, start = folderOf(listed, delimiters()).length
	const textOf = name => readable(name.slice(start) || name)
	const rows = [
		...Array.from(folders, name => ({kind: "folder", name})), ...keys.map(key => ({kind: "key", ...key})),
	].slice(0, maxRows).map(row => ({...row, text: textOf(row.name), href: row.kind === "key" ? linkTo(listed, row.name) : linkTo(row.name)}))
	for (const [, allowed] of refused.matchAll(/(?<= has .*)read:(\S*)/g)) { // prefixes that the token may read
		const name = canonicalKey(encodeURI(allowed).replaceAll("%25", "%"))
		rows.push({kind: "folder", name, href: linkTo(name), text: readable(name)})
	}
	if (listed) {
		rows.unshift({kind: "up", name: "", href: linkTo(above), text: `Up to ${readable(above) || "all keys"}`})
	}
	replaceRows(rows)
	markOpened(opened)
	byID("more").hidden = isComplete && levelSize() <= maxRows
	setText(byID("listed"), refused || describeLevel())
}

// describeLevel says what the list leaves out.
function describeLevel() {
	const size = levelSize(), shown = Math.min(size, maxRows)
	if (!level.isComplete) return `Showing ${inFigures(shown)} of the first ${count(size, "name")}. More folders may follow them: type a prefix to jump there.`
	if (size === 0) return listed ? "No key has this prefix." : "There are no keys yet."
	return shown < size ? `Showing ${inFigures(shown)} of ${count(size, "name")}.` : ""
}

const previewLength = 200 // characters; more than the widest column shows
const metadata = new MetadataLoader(
	(key, method) => quietly(ask(pathOf(key), {method, headers: {Prefer: "handling=strict"}})),
	(row, size, type, bytes) => {
		const text = bytes && textOf({bytes, whole: true})
		setText(row.querySelector(".preview"), text?.replace(/\s+/g, " ").slice(0, previewLength) ?? "")
		setText(row.querySelector(".size"), inBytes(size))
		setText(row.querySelector(".type"), type === "application/octet-stream" ? "–" : type.split(";")[0])
	})

// replaceRows shows these rows. Rows that are shown already stay in the page, so the focus stays, too.
function replaceRows(rows) {
	const before = new Map(Array.from(list.children, row => [row.id, row]))
	const wanted = rows.map(row => {
		const old = before.get("row-" + row.name), link = old?.querySelector("a")
		const shown = link?.getAttribute("href") === row.href && link.textContent === row.text ? old : listRow(row)
		if (row.kind === "key") describeKey(shown, row)
		return shown
	})
	const stays = new Set(wanted)
	for (const row of before.values()) {
		if (stays.has(row)) continue
		metadata.forget(row)
		row.remove()
	}
	let at = list.firstChild
	for (const row of wanted) {
		if (row === at) at = at.nextSibling
		else list.insertBefore(row, at)
	}
}

function listRow({kind, name, href, text}) {
	return element("tr", {id: "row-" + name},
		element("th", {scope: "row"}, element("a", {href, className: kind}, element("bdi", {}, text))),
		...["preview", "size", "type", "modified", "expires"].map(className =>
			element("td", {className}, kind === "folder" && className === "type" ? "folder" : "")))
}

const dateAndTime = new Intl.DateTimeFormat([], {dateStyle: "medium", timeStyle: "short"})

function describeKey(row, {name, etag, modified, expiry}) {
	setText(row.querySelector(".modified"), modified ? dateAndTime.format(new Date(modified)) : "")
	countDown(row.querySelector(".expires"), expiry)
	if (!isDots(name)) metadata.track(row, name, etag)
}

// countDown shows the time until an expiry, if there is one, and keeps it current. No event reports that time passes.
function countDown(cell, expiry) {
	if (expiry) cell.dataset.expiry = expiry
	else delete cell.dataset.expiry
	setText(cell, expiry ? inWords(secondsUntil(expiry)) : "")
	return cell
}

setInterval(() => document.querySelectorAll("[data-expiry]").forEach(cell => countDown(cell, cell.dataset.expiry)), 1000)

function markOpened(key) {
	for (const link of list.querySelectorAll(".key")) {
		link.ariaCurrent = link.hash === linkTo(listed, key) ? "true" : null
	}
}

// filter lists the keys that begin with what the user has typed. The opened value stays.
function filter() {
	clearTimeout(typing)
	const text = browse.prefix.value
	if (!isWhole(text)) return setText(byID("listed"), "The text is not valid Unicode: type it again.")
	inPrefixField = typedKey(text, inPrefixField)
	const hash = linkTo(inPrefixField, opened)
	listed = null // the delimiter may be another one
	if (location.hash === hash) showView()
	else location.replace(hash) // the back button leads to the last folder, and not to each letter
}

let typing // timer
browse.oninput = () => {
	clearTimeout(typing)
	typing = setTimeout(filter, 150)
}
browse.onsubmit = event => {
	event.preventDefault()
	filter()
}

// The arrow keys lead from the field into the list, and through it.
browse.closest("section").onkeydown = event => {
	const step = {ArrowDown: 1, ArrowUp: -1}[event.key], stops = [browse.prefix, ...list.querySelectorAll("a")]
	const at = stops.indexOf(document.activeElement)
	if (!step || at < 0) return
	event.preventDefault()
	stops[at + step]?.focus()
}

// The button deletes the keys that were there when it counted them. The pages of the list are the batches that
// delete them.
byID("delete-all").onclick = async event => {
	const prefix = listed, pages = [], say = text => setText(byID("listed"), text), button = event.target
	let page = `db?prefix=${prefix}&limit=10000`, keys = 0
	button.disabled = true
	try {
		while (page && prefix === listed) {
			const {refused, lines, next} = await readList(page, 1)
			if (refused) return say(refused)
			pages.push(lines.join("\n"))
			keys += lines.length
			page = next
			if (page) say(`${count(keys, "key")} so far…`)
		}
		if (prefix !== listed) return // the user has gone on
		say("")
		if (!confirm(`Delete ${count(keys, "key")} that begin${keys === 1 ? "s" : ""} with ${readable(prefix)}? This cannot be undone.`)) return
		const failed = []
		for (const body of pages) failed.push(...await deleteKeys(body))
		if (failed.length === 0) return reload(linkTo(above))
		await listKeys(prefix)
		say(`Not deleted: ${count(failed.length, "key")}. ${failed[0]}`)
	} finally {
		button.disabled = false
	}
}

// deleteKeys deletes the keys of some records. It returns the reasons for those that it could not delete.
async function deleteKeys(body) {
	const headers = {"Content-Type": "application/x-ndjson", Prefer: "return=minimal"}
	const response = await ask("db?op=delete", {method: "POST", headers, body, seconds: 600})
	if (!response.ok) return [await refusal(response)]
	return (await answered(response.text())).split("\n").filter(Boolean).map(line => JSON.parse(line).detail)
}

addEventListener("hashchange", showView)
