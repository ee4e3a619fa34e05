"use strict"
// This file has the connection to the node that the page came from. It sends requests with the user's token,
// and handles requests without an answer.

const byID = id => document.getElementById(id)

// element makes an element. Text among the children stays text, so no key, value or name is ever parsed as
// markup.
function element(tag, properties, ...children) {
	const made = Object.assign(document.createElement(tag), properties)
	made.append(...children)
	return made
}

// setText changes only text that is different, so that a selection stays.
function setText(where, text) {
	if (where.textContent !== text) where.textContent = text
}

const sleep = milliseconds => new Promise(resolve => setTimeout(resolve, milliseconds))

// NoAnswer means that the node did not answer. So it is unknown whether the node has carried out the request.
class NoAnswer extends Error {}

// answered returns the result of a promise of the browser. It throws NoAnswer if the connection breaks, or if
// the answer takes too long, also in the middle of an answer.
const answered = promise => promise.catch(error => { throw new NoAnswer(error.message) })

// quietly waits for a promise whose result the user has not asked for. It does not matter if no answer comes.
const quietly = promise => promise.catch(error => { if (!(error instanceof NoAnswer)) throw error })

// If a click gets no answer, the user must see this.
addEventListener("unhandledrejection", event => {
	if (!(event.reason instanceof NoAnswer)) return
	event.preventDefault()
	alert("The node does not answer. Try again.")
})

// pathOf returns the path of a key, which is percent-encoded. Paths are relative to the page, because a proxy
// may have this node below a path of its own.
//
// Some proxies refuse %2F, so a slash in the key stays a slash. Beside another one, or beside "." or "..", it
// stays %2F. Otherwise the browser would shorten the path.
function pathOf(key) {
	const parts = key.split("%2F"), isPlain = part => part !== "" && part !== "." && part !== ".."
	return "db/" + parts.reduce((path, part, i) => {
		const isEnd = part === "" && i === parts.length - 1
		return path + (isPlain(parts[i - 1]) && (isPlain(part) || isEnd) ? "/" : "%2F") + part
	})
}

// isWhole reports whether a text can be sent. A browser would replace half of a character, as some programs
// leave it behind when they cut a text.
const isWhole = text => !/\p{Surrogate}/u.test(text)

// ask is fetch with the user's token. If the node needs another token, ask waits until the user has entered
// it. With a signal, the answer may take any time.
async function ask(path, {seconds = 8, signal, headers, ...request} = {}) {
	for (;;) {
		const token = sessionStorage.getItem("token")
		// Without X-Requested-With, the browser would ask for the token in its own window.
		const all = {"X-Requested-With": "fetch", ...headers}
		if (token) all.Authorization = "Bearer " + token
		const until = signal ?? AbortSignal.timeout(seconds * 1000)
		const response = await answered(fetch(path, {...request, headers: all, cache: "no-store", signal: until}))
		if (response.status >= 500 && isFromProxy(response)) throw new NoAnswer(`a proxy answers ${response.status}`)
		if (response.status !== 401) return response
		await newToken(token)
	}
}

/**
 * isFromProxy reports whether an error response lacks the code that a node gives each of its errors.
 * @param {Response} response
 * @returns {boolean}
 */
function isFromProxy(response) {
	return !response.headers.has("DHT-Error")
}

// refusal returns the node's reason for a request that it did not carry out.
async function refusal(response) {
	if (isFromProxy(response)) return `A proxy in front of the node answers ${response.status} ${response.statusText}`.trim()
	return withoutHealth((await answered(response.text())).trim() || `The node answers ${response.status}`)
}

// withoutHealth shortens a reason that the health above it gives in full.
function withoutHealth(reason) {
	const known = status?.reasons.find(known => reason.includes(known))
	return known ? reason.slice(0, reason.indexOf(known)) + "see above" : reason
}

const tokenDialog = byID("ask-token")
let waiting = [] // functions to call when the user has entered a token

// newToken returns when there is a new token in place of the refused one.
function newToken(refused) {
	if (sessionStorage.getItem("token") !== refused) return
	setText(byID("why-token"), refused ? "This node does not know that token." : "This node requires a token.")
	byID("token").hidden = false
	if (!tokenDialog.open) tokenDialog.showModal()
	const entered = new Promise(resolve => waiting.push(resolve))
	if (waiting.length === 1) clearPage()
	return entered
}

/** clearPage removes what the page has read with a token that is refused or replaced. An unsaved edit stays. */
function clearPage() {
	clearStatus()
	clearKeys()
}

tokenDialog.querySelector("form").onsubmit = event => {
	const {token} = event.target
	if (/[^!-~]/.test(token.value.trim())) { // the browser could not send it
		event.preventDefault()
		setText(byID("why-token"), "Invalid token: a token has only letters and digits.")
		return
	}
	sessionStorage.setItem("token", token.value.trim())
	token.value = ""
	byID("sign-out").hidden = false
	for (const goOn of waiting.splice(0)) goOn()
	clearPage()
	reload(location.hash) // the new token may have more rights, or fewer
}

byID("keep-token").onclick = () => {
	tokenDialog.querySelector("form").reset()
	tokenDialog.close()
}

// The button opens the dialog again, to enter another token, or after the dialog was closed.
byID("token").hidden = byID("sign-out").hidden = !sessionStorage.getItem("token")
byID("token").onclick = () => {
	if (waiting.length === 0) setText(byID("why-token"), "Use another token.")
	tokenDialog.showModal()
}

// Loading the page again drops all data, also that of requests in flight. The URL can name a key, so it goes too.
byID("sign-out").onclick = () => {
	if (!mayDiscardEdit()) return
	editor.hidden = true
	sessionStorage.removeItem("token")
	location.replace(location.pathname)
}

const consoleOf = node => `${location.protocol}//${node.address}/ui`
