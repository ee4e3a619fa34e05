"use strict"
// This file shows slow requests, the busiest keys and clients, and what has happened to the nodes.

function drawActivity() {
	const {usage = {}, events = []} = status ?? {}, {hot_keys = [], clients = []} = usage
	fill("hot-keys", hot_keys.map(({key, key64, rate, conflicts, waiting}) => {
		const name = keyOf(key, key64)
		const note = [perSecond(rate), conflicts && `${perSecond(conflicts)} conflict`, waiting && `${waiting} wait for its lock`]
		return [readable(name), note.filter(Boolean).join(", "), linkTo(folderOf(name, delimiters()), name)]
	}))
	setText(byID("hot-keys").nextSibling, overview?.may_read_all ? "None" : "None among the keys that you may read.")
	fill("clients", clients.map(({name, address, connections, rate}) =>
		[name ? `${name}, ${address}` : address, (rate ? `${perSecond(rate)}, ` : "") + count(connections, "connection")]))
	const slow = (status?.nodes ?? []).filter(node => node.slow_request).map(node => ({node: node.name, ...node.slow_request}))
	fill("slow", slow.sort((a, b) => Date.parse(b.at) - Date.parse(a.at)).slice(0, 3).map(({node, at, op, seconds, waited_for, primary}) =>
		[`${op} took ${inTime(seconds)}, and waited for ${waited_for}`, `${inDays(new Date(at))} at ${node}` + (primary ? `, primary ${primary}` : "")]))
	fill("events", events.slice(-10).reverse().map(({at, name, what, by}) =>
		[`${name} ${what}`, inDays(new Date(at)) + (by ? `, asked by ${by}` : "")]))
}

/** @type {(rate: number) => string} */
const perSecond = rate => `${inFigures(+rate.toPrecision(2))}/s`

// fill shows rows of a text and a note in a list. Rows with the same text stay in the page, and so does the focus.
function fill(id, rows) {
	const list = byID(id)
	while (list.children.length > rows.length) list.lastChild.remove()
	rows.forEach(([text, note, href], i) => {
		const old = list.children[i]
		if (old?.firstChild.textContent === text) return setText(old.lastChild, note)
		const name = href ? element("a", {href, title: text}, element("bdi", {}, text)) : element("span", {}, text)
		const row = element("li", {}, name, " ", element("small", {}, note))
		if (old) old.replaceWith(row)
		else list.append(row)
	})
	list.parentElement.classList.toggle("empty", rows.length === 0)
}

// inDays returns a time, with the day if that is not today.
const inDays = time => time.toDateString() === new Date().toDateString() ? time.toLocaleTimeString([], {timeStyle: "short"}) :
	time.toLocaleString([], {day: "numeric", month: "short", hour: "2-digit", minute: "2-digit"})
