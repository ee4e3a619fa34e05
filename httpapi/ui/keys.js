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
let inPrefixField = "" // the prefix that the text in the field Prefix stands for
let filledPrefix = "" // the prefix that the page last put into that field, before the user typed
let viewedEntry = "" // the key of the history entry whose view is shown

const browse = byID("browse"), list = byID("list")
browse.delimiter.value = sessionStorage.delimiter ?? browse.delimiter.value
const rowsPerStep = 200, requestsPerStep = 10 // at first, and for each "Show more"
const delimiters = () => Array.from(browse.delimiter.value, encodeURIComponent)
const linkTo = (prefix, key = null) => `#keys/${prefix}${key === null ? "" : "/" + key}`

// keyOf returns a key or prefix in the form of this page. The node sends keys that are not UTF-8 in base64.
function keyOf(text, base64) {
	if (base64 === undefined) return encodeURIComponent(text)
	return atob(base64).replace(/[^]/g, byte => byte < "\x80" ? encodeURIComponent(byte) : "%" + byte.charCodeAt(0).toString(16).toUpperCase())
}

// readable returns a key for people. Characters that are invisible, or change the direction of the text, stay
// percent-encoded. So do all spaces but a single one between two words, and a % that could be taken for such a code.
function readable(key) {
	key = key.replace(/%25(?=[0189A-F][0-9A-F]|2[05]|7F)/g, "%2525")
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
	forgetEarlierUser()
	const [view, prefix = "", key = null] = location.hash.slice(1).split("/").map(canonicalKey)
	if (view === "keys" && key !== opened && !mayDiscardEdit()) return navigation.traverseTo(viewedEntry)
	viewedEntry = navigation.currentEntry.key
	byID("all-nodes").hidden = view === "keys"
	byID("keys").hidden = view !== "keys"
	for (const link of document.querySelectorAll("nav a")) {
		link.ariaCurrent = link.hash.startsWith("#" + (view || "nodes")) ? "page" : null
	}
	if (view !== "keys") return

	byID("to-keys").href = location.hash // so that a look at the nodes loses nothing
	byID("new").href = linkTo(prefix, "")
	byID("back").href = linkTo(prefix)
	const mustList = prefix !== listed || prefix !== viewed
	viewed = prefix
	if (prefix !== inPrefixField) {
		clearTimeout(typing)
		inPrefixField = filledPrefix = prefix
		browse.prefix.value = readable(prefix)
	}

	const last = listed, isInList = list.contains(document.activeElement), before = list.querySelector("[aria-current]")
	offerDeleteAll()
	byID("found").replaceChildren() // the user may delete that key now
	markOpened(key)
	document.body.ariaBusy = "true"
	await Promise.all([mustList && listRefresher.restart(), key !== opened && openKey(key)])
	if (prefix !== viewed || key !== opened) return // a later call shows another view
	document.body.ariaBusy = null
	if (key === null && document.activeElement !== browse.prefix) {
		(before?.isConnected ? before : isInList && last !== prefix ? linkIn(last) : null)?.focus()
	}
}

// linkIn returns the link to go on with in a new list: the folder that the user came from, or the first one.
const linkIn = last => Array.from(list.querySelectorAll("a")).find(link => link.hash === linkTo(last)) ?? list.querySelector("a")

/** clearKeys removes the list and the value from the page, and ends the feed. An unsaved edit stays. */
function clearKeys() {
	listed = null
	listings++
	closeFeeds()
	replaceRows([])
	sizes.close()
	for (const id of ["total", "listed"]) setText(byID(id), "")
	byID("more").hidden = true
	clearValue()
	if (!isEdited()) openKey(null)
	document.body.ariaBusy = null
}

// readList reads a page of a list, and more pages until there are enough records or the list ends.
async function readList(page, enough) {
	const lines = []
	do {
		const response = await ask(page, {headers: {Accept: "application/x-ndjson", Prefer: "length=last-line"}, seconds: 30})
		if (!response.ok) return {refused: await refusal(response), lines: []}
		lines.push(...(await answered(response.text())).split("\n").filter(Boolean))
		// A proxy may pass a broken response on as a short one. It may also remove the header that announces the last line.
		if (/^{"length":\d+}$/.test(lines.at(-1))) lines.pop()
		else if (response.headers.get("DHT-Length") === "last-line") throw new NoAnswer("The response was cut off")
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
	const isRenewal = prefix === listed, asked = ++listings
	const isOutdated = () => asked !== listings
	const readPage = async url => {
		if (isOutdated()) return {entries: []}
		const {refused, lines, next} = await readList(url, 0)
		return {refused, entries: lines.map(entryOf), next}
	}
	const found = await readLevel(prefix, delimiters(), isRenewal ? maxRequests : requestsPerStep, readPage)
	found.folders = await compactFolders(found.folders, isRenewal ? level.folders : new Set(), delimiters(), readPage)
	const branch = isRenewal ? above : await branchAbove(prefix, delimiters(), readPage)
	if (isOutdated()) return
	const [allowed, ...others] = readablePrefixes(found), isFirst = listed === null && document.activeElement !== browse.prefix
	if (isFirst && /^#keys\/?$/.test(location.hash) && allowed && others.length === 0) return location.replace(linkTo(allowed))
	listed = prefix
	level = found
	above = branch
	if (!isRenewal) [maxRows, maxRequests] = [rowsPerStep, requestsPerStep]
	drawList()
	offerDeleteAll()
	if (isRenewal) return
	sizes.follow(prefix, delimiters())
	setText(byID("total"), "")
	if (!found.refused) countRefresher.restart()
}

// countKeys shows how many keys have a prefix. If there are many, it counts them in some partitions only,
// because keys are spread evenly.
async function countKeys(prefix) {
	const most = 5000, {refused, lines, next} = await readList(`db?prefix=${prefix}&limit=${most}`, most)
	if (refused) return refused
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

const sizes = new SizesView(byID("sizes"), byID("show-sizes"), {ask, refusal, element, keyOf, readable, linkTo, inBytes, count, ageOf})
byID("show-sizes").onclick = () => sizes.toggle(viewed, delimiters())

const levelSize = () => level.folders.size + level.keys.length

byID("more").onclick = async () => {
	if (listed !== viewed) return // another list is on its way
	maxRows = Math.min(maxRows, levelSize()) + rowsPerStep
	if (level.isComplete || maxRows <= levelSize()) return drawList()
	maxRequests = level.requests + requestsPerStep
	await listRefresher.load()
}

/** @type {(level: Level) => string[]} The prefixes that the token may read, if the listing was refused. */
const readablePrefixes = ({refused = ""}) =>
	Array.from(refused.matchAll(/(?<= has .*)read:(\S*)/g), ([, prefix]) => canonicalKey(encodeURI(prefix).replaceAll("%25", "%")))

// drawList shows the folders, and then the keys.
function drawList() {
	const {folders, keys, isComplete, refused = ""} = level, start = folderOf(listed, delimiters()).length
	const textOf = name => readable(name.slice(start) || name)
	const rows = [
		...Array.from(folders, name => ({kind: "folder", name})), ...keys.map(key => ({kind: "key", ...key})),
	].slice(0, maxRows).map(row => ({...row, text: textOf(row.name), href: row.kind === "key" ? linkTo(listed, row.name) : linkTo(row.name)}))
	const allowed = readablePrefixes(level)
	rows.push(...allowed.map(name => ({kind: "folder", name, href: linkTo(name), text: readable(name)})))
	if (listed) {
		rows.unshift({kind: "up", name: "", href: linkTo(above), text: `Up to ${readable(above) || "all keys"}`})
	}
	replaceRows(rows)
	markOpened(opened)
	byID("more").hidden = isComplete && levelSize() <= maxRows
	byID("show-sizes").hidden = refused !== ""
	setText(byID("listed"), !listed && allowed.length > 0 ? "The token may read only these prefixes." : refused || describeLevel())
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
	(key, method) => ask(pathOf(key), {method, headers: {Prefer: "handling=strict"}}).catch(() => undefined),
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

/**
 * ageOf returns an element that shows a time, and keeps its age current.
 * @param {Date} time
 * @returns {HTMLElement}
 */
function ageOf(time) {
	return element("time", {dateTime: time.toISOString()}, withAge(time))
}

setInterval(() => {
	for (const cell of document.querySelectorAll("[data-expiry]")) countDown(cell, cell.dataset.expiry)
	for (const age of document.querySelectorAll("time")) setText(age, withAge(new Date(age.dateTime)))
}, 1000)

function markOpened(key) {
	for (const link of list.querySelectorAll(".key")) {
		link.ariaCurrent = link.hash === linkTo(listed, key) ? "true" : null
	}
}

// filter lists the keys that begin with what the user has typed. The opened value stays.
function filter() {
	clearTimeout(typing)
	const text = browse.prefix.value
	if (!text.isWellFormed()) return setText(byID("listed"), "The text is not valid Unicode: type it again.")
	inPrefixField = typedKey(text, filledPrefix)
	const hash = linkTo(inPrefixField, opened)
	listed = null // the delimiter may be another one
	sessionStorage.delimiter = browse.delimiter.value
	offerDeleteAll()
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

addEventListener("hashchange", showView)
