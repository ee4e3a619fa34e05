"use strict"
// This file has the connection to the address that the page came from, and the user's token. Writes, watches and
// downloads go through the JavaScript client, which is the global dht. The function ask makes the reads that the client
// does not offer.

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

/**
 * notify adds a line to the bottom of the window, for an outcome whose view the user may have left. The line goes ten seconds
 * after the user's next click or key, so it waits for a user who is away.
 * @param {string} subject names a key or a prefix
 * @param {string} text
 * @param {AbortSignal} ofToken the session in which the action began; the user of a later one may not see its keys
 */
function notify(subject, text, ofToken = session.signal) {
	const words = ofToken === session.signal ? `${subject}: ${text}` : "An action of the previous token has ended. Check its outcome with that token."
	const line = element("p", {}, element("span", {}, words), element("button", {onclick: () => line.remove()}, "Close"))
	const earlier = [...byID("outcomes").children].filter(other => other.textContent !== line.textContent)
	byID("outcomes").replaceChildren(...earlier.slice(-1), line)
	for (const input of ["pointerdown", "keydown"]) addEventListener(input, () => setTimeout(() => line.remove(), 10_000), {once: true})
}

// What stays in view while the page scrolls leaves room for the notices.
new ResizeObserver(() => document.documentElement.style.setProperty("--notices", byID("notices").offsetHeight + "px")).observe(byID("notices"))

// NoAnswer means that a read has got no usable response. Its message is a sentence for the user, without the full stop.
class NoAnswer extends Error {}

// answered returns the result of a promise of the browser. It throws NoAnswer if the connection breaks, or if
// the answer takes too long, also in the middle of an answer.
const answered = promise => promise.catch(() => { throw new NoAnswer("No response") })

/**
 * reasonOfFailure waits for a read, and turns its NoAnswer into a text.
 * @param {Promise<string | void>} read
 * @returns {Promise<string | void>}
 */
const reasonOfFailure = read => read.catch(error => {
	if (!(error instanceof NoAnswer)) throw error
	return error.message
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

/**
 * clientKey converts a percent-encoded key for the client, which has U+DC80 to U+DCFF for bytes that are not UTF-8.
 * @param {string} key
 * @returns {string}
 */
const clientKey = key => key.replace(/%(..)/g, (_, hex) => String.fromCharCode(parseInt(hex, 16) + (hex < "80" ? 0 : 0xdc00)))

/**
 * pageKey does the reverse.
 * @param {string} key
 * @returns {string}
 */
const pageKey = key => key.replace(/([\udc80-\udcff])|[^]/gu, (character, byte) =>
	byte ? "%" + (byte.charCodeAt(0) - 0xdc00).toString(16).toUpperCase() : encodeURIComponent(character))

// Without X-Requested-With, the browser would ask for the token in its own window, also for the client's requests.
const plainFetch = fetch
globalThis.fetch = (url, options) => plainFetch(url, {...options, headers: [...new Headers(options?.headers), ["X-Requested-With", "fetch"]]})

const timeout = 8 // seconds

// session ends the reads of one token. It stays aborted from the token's refusal until the user enters another one.
let session = new AbortController()
const isLockedOut = () => session.signal.aborted

/**
 * newTable returns a client for one action. It keeps the token of this moment, so no retry uses a later one.
 * @param {number} seconds
 */
const newTable = (seconds = timeout) =>
	new dht.Table(new URL(".", location.origin + location.pathname), {token: sessionStorage.getItem("token") ?? "", timeout: seconds})

// ask reads with the user's token. With a signal, the answer may take any time.
//
// A proxy's next node may work, so ask repeats a read that fails, or gets no headers within patience milliseconds. It aborts
// the slow attempt, because a browser has only six connections. The last attempt has the whole time.
async function ask(path, {seconds = timeout, signal, headers, method, attempts = 3, patience = 2000} = {}) {
	const token = sessionStorage.getItem("token"), {signal: ofToken} = session
	const request = {method, headers: {...headers, ...token && {Authorization: "Bearer " + token}}, cache: "no-store"}
	for (let left = isDirect() ? 1 : attempts; ; left--) {
		const slow = new AbortController(), timer = left > 1 && !signal && setTimeout(() => slow.abort(), patience), sent = performance.now()
		request.signal = AbortSignal.any([ofToken, slow.signal, signal ?? AbortSignal.timeout(seconds * 1000)])
		const response = await answered(fetch(path, request).catch(error => slow.signal.aborted ? null : Promise.reject(error)))
		clearTimeout(timer)
		if (response?.status === 401 && token) throw lockOut()
		if (left > 1 && !(response?.status < 500)) continue
		if (response.status >= 500 && isFromProxy(response)) throw new NoAnswer(await refusal(response))
		return Object.assign(response, {latency: performance.now() - sent})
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
	const {status, headers} = response
	return explain(status, headers.get("DHT-Error"), isFromProxy(response) ? "" : (await answered(response.text())).trim())
}

/**
 * failureOf returns the reason in an error of the client, without the request and the outcome. A node's "nothing took effect"
 * goes too, because it covers only the last attempt.
 * @param {Error} error
 * @returns {string}
 */
function failureOf(error) {
	if (!(error instanceof dht.TableError)) return error.message // the client has refused an argument
	if (error.status === 401 && error.code !== "no_token") return "The node does not know the token"
	return explain(error.status, error.code, error.message.replace(/^.*? at https?:\S+: |[,;] nothing took effect| \(status \d+\).*$/g, ""))
}

/**
 * explain words an error for the console.
 * @param {number} status 0 if no response came
 * @param {string | null} code the node's name for the error
 * @param {string} text
 * @returns {string}
 */
function explain(status, code, text) {
	if (!code) return status ? `No response from a node: a proxy answers ${status}` : "No response"
	if (code !== "no_token") return withoutHealth(text || `The node answers ${status}`)
	byID("token").hidden = false
	return text.replace(/^.*: this needs /, "Click Token to sign in: this needs ")
}

// withoutHealth shortens a reason that the health above it gives in full.
function withoutHealth(reason) {
	const known = status?.reasons.find(known => reason.includes(known))
	return known ? reason.slice(0, reason.indexOf(known)) + "see above" : reason
}

const tokenDialog = byID("ask-token")

/**
 * lockOut clears the page, and asks for a token. Nothing is read until the user has entered one.
 * @returns {NoAnswer} for the read that was refused
 */
function lockOut() {
	if (!isLockedOut()) {
		setText(byID("why-token"), sessionStorage.getItem("token") ? "This node does not know that token." : "This node requires a token.")
		byID("token").hidden = false
		if (!tokenDialog.open) tokenDialog.showModal()
		clearPage()
	}
	return new NoAnswer("The page needs a token")
}

/** clearPage ends the session, and removes what the page has read in it. An unsaved edit stays. */
function clearPage() {
	session.abort()
	byID("outcomes").replaceChildren()
	clearOverview()
	clearKeys()
}

tokenDialog.querySelector("form").onsubmit = event => {
	const {token} = event.target
	if (/[^!-~]/.test(token.value.trim())) { // the browser could not send it
		event.preventDefault()
		setText(byID("why-token"), "Invalid token: a token has only letters and digits.")
		return
	}
	clearPage() // the new token may have more rights, or fewer
	sessionStorage.setItem("token", token.value.trim())
	sessionStorage.signIn ??= Math.random() // see forgetEarlierUser
	token.value = ""
	byID("sign-out").hidden = false
	session = new AbortController()
	showView()
	checkHealth()
}

byID("keep-token").onclick = () => {
	tokenDialog.querySelector("form").reset()
	tokenDialog.close()
}

// The button opens the dialog again, to enter another token, or after the dialog was closed.
byID("token").hidden = byID("sign-out").hidden = !sessionStorage.getItem("token")
byID("token").onclick = () => {
	if (!isLockedOut()) setText(byID("why-token"), "Use another token.")
	tokenDialog.showModal()
}

// Loading the page again drops all data, also that of requests in flight. The URL can name a key, so it goes too.
byID("sign-out").onclick = () => {
	if (!mayDiscardEdit() || deleting && !confirm("Signing out stops Delete all, so some of its keys may remain. Sign out anyway?")) return
	editor.hidden = true // the browser need not ask again
	deleting = null
	sessionStorage.clear()
	location.replace(location.pathname)
}

/**
 * forgetEarlierUser blanks the present entry of the tab's history if it was made before a sign-out, because its URL can
 * name a key. A page cannot delete such entries, so each one records its sign-in.
 */
function forgetEarlierUser() {
	const {signIn = null} = sessionStorage
	history.replaceState(signIn, "", history.state && history.state !== signIn ? location.pathname : location.href)
}

// A proxy may terminate TLS, so the scheme of this page need not be that of the nodes.
const consoleOf = node => `${document.documentElement.dataset.nodeScheme}://${node.address}/ui`
