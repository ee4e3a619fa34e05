"use strict"
// This file draws the ring. Each node has an equal part of the circle. In it is a square for each copy that
// the node has or should have, first its primaries, then its backups. So a healthy cluster is a round ring,
// and missing copies are gaps in it. Only a node that is down changes its colour. The others get a thin arc on the
// rim, whose length is the share of their replicas that are under-replicated.

// The kinds of squares, from the middle to the rim, and their text in the legend.
const legend = {
	"primary": "primaries", "backup": "followers", "lost": "only on nodes that are down",
	"extra": "no longer needed here", "away": "on nodes that are down", "awaited": "not in sync",
}
const kinds = Object.keys(legend)
const inner = 120, outer = 190 // radius

let ring = null // of the shown answer
let copies = new Map() // the partitions of each node, by its id, with a list for each kind
let underReplicated = new Set() // the partitions that are served, but lack a replica
let marked = null // the partition whose copies the user sees
let pointed = null // the node whose part of the ring is below the pointer

function setRing(next) {
	if (next === ring) return
	ring = next
	ring?.peers.sort((a, b) => a.name.localeCompare(b.name, "en", {numeric: true}))
	copies = ring ? sortCopies() : new Map()
}

const isAway = peer => peer.state === "down" || peer.state === "replaced" || peer.silent === true

function sortCopies() {
	const away = new Set(ring.peers.filter(isAway).map(peer => peer.id))
	const copies = new Map(ring.peers.map(peer => [peer.id, kinds.map(() => [])]))
	underReplicated = new Set()
	ring.table.forEach((row, partition) => {
		const live = row.in_sync.filter(id => !away.has(id)).length
		if (live > 0 && live < row.target.length) underReplicated.add(partition)
		for (const id of new Set([...row.in_sync, ...row.target])) {
			let kind = id === row.primary ? "primary" : "backup"
			if (live === 0 && row.in_sync.includes(id)) kind = "lost"
			else if (away.has(id)) kind = "away"
			else if (!row.in_sync.includes(id)) kind = "awaited"
			else if (!row.target.includes(id) && !underReplicated.has(partition)) kind = "extra"
			copies.get(id)?.[kinds.indexOf(kind)].push(partition)
		}
	})
	return copies
}

// grid returns the grid for the squares of a node. Its columns are beside each other, and its rows go from
// the middle to the rim. Of all grids with nearly square cells, it takes the one with the fewest empty cells.
function grid() {
	const counts = [...copies.values()].map(lists => lists.flat().length), most = Math.max(...counts)
	const ideal = Math.sqrt(most / counts.length * Math.PI * (inner + outer) / (outer - inner))
	let best = null
	for (let columns = Math.ceil(.8 * ideal); columns <= Math.ceil(1.25 * ideal); columns++) {
		const rows = Math.ceil(most / columns), gap = Math.min(.7, columns / 8) // distance to the next node
		if (!best || rows * columns < best.rows * best.columns) best = {columns, rows, share: columns + gap}
	}
	return best
}

// squares returns the outline of some squares of a node, by their numbers. Neighbours in a column have one
// outline.
function squares(node, from, to, {columns, rows, share}) {
	let path = ""
	for (let column = 0; column < columns; column++) {
		const first = Math.ceil((from - column) / columns), end = Math.ceil((to - column) / columns)
		if (first >= end) continue
		const corner = (side, row) =>
			pointAt(2 * Math.PI * (node * share + column + side) / (share * copies.size), inner + row * (outer - inner) / rows)
		path += `M${corner(.07, first)}L${corner(.07, end)} ${corner(.93, end)} ${corner(.93, first)}Z`
	}
	return path
}

function drawRing() {
	const size = grid(), paths = Object.fromEntries([...kinds, "marked"].map(kind => [kind, ""])), counts = {}
	ring.peers.forEach((peer, node) => {
		const lists = copies.get(peer.id)
		let from = 0
		kinds.forEach((kind, i) => {
			counts[kind] = (counts[kind] ?? 0) + lists[i].length
			paths[kind] += squares(node, from, from += lists[i].length, size)
		})
		const at = lists.flat().indexOf(marked)
		if (at >= 0) paths.marked += squares(node, at, at + 1, size)
	})
	const height = (outer - inner) / size.rows
	byID("ring").replaceChildren(
		...kinds.map(kind => shape("path", {class: kind, d: paths[kind]})),
		// These lines separate the squares of a column.
		...Array.from({length: size.rows}, (_, row) => shape("circle", {r: inner + row * height, "stroke-width": .14 * height})),
		...ring.peers.map((_, node) => shape("path", {class: "shade", d: wedge(node, size)})),
		...ring.peers.map((peer, node) => isAway(peer) ? downMark(node, size) : shortArc(peer, node, size)),
		shape("path", {class: "marked", d: paths.marked}),
		...shortNames(ring.peers.map(peer => peer.name)).map(nameOnRim))
	const absence = !overview.knows ? `${overview.node} cannot reach` : stale ? "were down" : "are down"
	byID("legend").replaceChildren(...kinds.filter(kind => counts[kind] > 0).map(kind =>
		element("li", {}, element("i", {className: kind}), ` ${counts[kind].toLocaleString("en")} ${legend[kind].replace("are down", () => absence)}`)))
	if (underReplicated.size > 0) {
		byID("legend").append(element("li", {}, element("i", {className: "short"}), " " + count(underReplicated.size, "under-replicated partition")))
	}
	describeMarked()
	shadeRing()
}

const pointAt = (angle, radius) => `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`

// anglesOf returns where a node's part of the ring begins and ends.
const anglesOf = (node, {columns, share}) => [node, node + columns / share].map(turn => 2 * Math.PI * turn / copies.size)

// wedge returns the outline of a node's part of the ring.
function wedge(node, size) {
	const [from, to] = anglesOf(node, size)
	const arc = (radius, way) => `A${radius} ${radius} 0 ${to - from > Math.PI ? 1 : 0} ${way} `
	return `M${pointAt(from, inner)}L${pointAt(from, outer)}${arc(outer, 1)}${pointAt(to, outer)}L${pointAt(to, inner)}${arc(inner, 0)}${pointAt(from, inner)}Z`
}

// downMark frames the part of a node that is down, and puts a cross on it. So it stands out without colour, and
// also after its replicas have been rebuilt elsewhere.
function downMark(node, size) {
	const [from, to] = anglesOf(node, size), radius = (inner + outer) / 2, scale = Math.min(1, (to - from) * radius / 44)
	const mark = shape("g", {class: "down"}), place = `translate(${pointAt((from + to) / 2, radius)}) scale(${scale})`
	mark.append(shape("path", {d: wedge(node, size)}), shape("circle", {r: 18, transform: place}),
		shape("path", {class: "cross", d: "M-7-7 7 7M7-7-7 7", transform: place}))
	return mark
}

function shortArc(peer, node, size) {
	const held = copies.get(peer.id).filter((_, i) => kinds[i] !== "awaited").flat()
	const short = held.filter(partition => underReplicated.has(partition)).length
	if (short === 0) return ""
	const [from, to] = anglesOf(node, size), angle = (to - from) * short / held.length, radius = outer + 5
	return shape("path", {class: "short", d: `M${pointAt(from, radius)}A${radius} ${radius} 0 ${angle > Math.PI ? 1 : 0} 1 ${pointAt(from + angle, radius)}`})
}

// shadeRing makes nodes pale that have less than others of what the user has chosen, unless they are down.
function shadeRing() {
	const amounts = ring.peers.map(peer => amountOf(peer)[byID("shade").value] ?? 0), most = Math.max(...amounts)
	byID("ring").querySelectorAll(".shade").forEach((wedge, i) => {
		wedge.style.opacity = most > 0 && !isAway(ring.peers[i]) ? .85 * (1 - amounts[i] / most) : 0
	})
}

const amountOf = peer => ({data: statusOf(peer)?.stored, requests: loads.get(peer.id)?.rate})

function shape(tag, attributes, text = "") {
	const made = document.createElementNS("http://www.w3.org/2000/svg", tag)
	for (const name in attributes) made.setAttribute(name, attributes[name])
	made.textContent = text
	return made
}

// nameOnRim writes a node's name beside its squares. If there is no room for all names, only nodes that are
// down have one.
function nameOnRim(name, node) {
	const peer = ring.peers[node]
	if (ring.peers.length > 24 && !isAway(peer)) return ""
	const angle = 2 * Math.PI * (node + .5) / ring.peers.length, x = Math.sin(angle), y = -Math.cos(angle)
	return shape("text", {
		x: 209 * x, y: 213 * y + 5, "text-anchor": Math.abs(x) < .1 ? "middle" : x > 0 ? "start" : "end",
		class: isAway(peer) ? "away" : "",
	}, name)
}

/**
 * shortNames fits names on the rim, in the first way that keeps them distinct: by their start, their end, or their initials.
 * @param {string[]} names
 * @returns {string[]}
 */
function shortNames(names) {
	const start = commonStart(names), rests = names.map(name => name.slice(start) || name)
	const ways = [name => name.slice(0, 6) + "…", name => "…" + name.slice(-6), name => name.replace(/(?<=[a-z])[a-z]+|[-_.]/gi, "")]
	const isDistinct = short => new Set(short).size === new Set(names).size
	return ways.map(shorten => rests.map(name => name.length > 7 ? shorten(name) : name)).find(isDistinct) ?? rests
}

// commonStart returns the length of the common start of names that are too long for the rim. It is 8 for
// storage-1 and storage-12.
function commonStart([first, ...others]) {
	if (others.every(name => name.length <= 7)) return 0
	let length = 0
	while (length < first.length && others.every(name => name[length] === first[length])) length++
	return first.slice(0, length).replace(/\d+$/, "").length // do not cut a number
}

// describeMarked shows in the middle of the ring which nodes have the marked partition. Without one it shows
// the number of partitions.
function describeMarked() {
	const row = ring.table[marked], name = id => ring.peers.find(peer => peer.id === id)?.name ?? "a removed node"
	const backups = row?.in_sync.filter(id => id !== row.primary).map(name)
	setText(byID("marked"), row ? `Partition ${marked}` : `${count(ring.table.length, "partition")}`)
	setText(byID("holders"), !row ? `${count(ring.table.reduce((most, row) => Math.max(most, row.target.length), 0), "replica")} each` :
		`primary ${name(row.primary)}, ${backups.length ? (backups.length > 1 ? "followers " : "follower ") + backups.join(", ") : "no follower"}`)
	const {data, requests} = pointed ? amountOf(pointed) : {}
	setText(byID("pointed"), pointed ? [pointed.name, data !== undefined && inBytes(data),
		requests !== undefined && `${inFigures(requests)} requests/s`].filter(Boolean).join(" · ") : "")
}

function mark(partition, node = null) {
	if (!ring || partition === marked && node === pointed) return
	marked = partition
	pointed = node
	drawRing()
	drawPeers()
}

// The pointer marks the partition of the square below it, and the node.
byID("ring").onpointermove = byID("ring").onpointerdown = event => {
	if (!ring) return
	const box = byID("ring").getBoundingClientRect(), scale = byID("ring").viewBox.baseVal.width / box.width
	const x = (event.clientX - box.left - box.width / 2) * scale, y = (event.clientY - box.top - box.height / 2) * scale
	const {columns, rows, share} = grid()
	const turn = (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1 * copies.size, node = Math.floor(turn)
	const column = Math.floor((turn - node) * share), row = Math.floor((Math.hypot(x, y) - inner) / (outer - inner) * rows)
	const isSquare = column < columns && row >= 0 && row < rows, peer = row >= 0 ? ring.peers[node] : null
	mark(isSquare ? copies.get(peer.id).flat()[row * columns + column] : undefined, peer)
}
byID("ring").onpointerleave = event => { if (event.pointerType === "mouse") mark() }
byID("shade").onchange = shadeRing

byID("find").onsubmit = async event => {
	event.preventDefault()
	const key = event.target.key.value
	if (!key.isWellFormed()) return
	const failure = await reasonOfFailure(locate(encodeURIComponent(key)))
	if (failure) setText(byID("found"), failure)
}

/**
 * locate marks the partition of a key.
 * @param {string} key
 * @returns {Promise<string | void>} the reason for a refusal
 */
async function locate(key) {
	const response = await ask("dht/ring?key=" + key)
	if (!response.ok) return refusal(response)
	const {partition} = await answered(response.json())
	mark(partition)
	const {status} = isDots(key) ? {} : await ask(pathOf(key), {method: "HEAD", headers: {Prefer: "handling=strict"}})
	const open = element("a", {href: linkTo(folderOf(key, delimiters()), key)}, `Open ${readable(key)}`)
	const value = {200: ["The key had a value at ", ageOf(new Date()), ". ", open], 404: ["The key has no value yet, as of ", ageOf(new Date()), "."]}
	byID("found").replaceChildren(`Partition ${partition}. `, ...value[status] ?? [])
}
