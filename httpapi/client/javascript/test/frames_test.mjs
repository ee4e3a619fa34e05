// Fuzzes the parser of frames with fixed seeds. See tests/e2e/sdk.

import assert from "node:assert/strict"
import { test } from "node:test"

import { FrameParser, MergedReply, encode, kinds, preface } from "../frames.js"

const seeds = 2000

/** Returns a function that draws an integer below its argument. */
function randomOf(seed) {
	let state = seed
	return limit => {
		state = (Math.imul(state, 1664525) + 1013904223) >>> 0
		return Math.floor((state / 2 ** 32) * limit)
	}
}

function randomFrames(random) {
	return Array.from({ length: 1 + random(5) }, () => {
		const kind = kinds.response + random(3)
		const id = random(2 ** 20) * 2 ** random(30)
		if (kind !== kinds.response) return { kind, id, head: "", body: Buffer.alloc(0) }

		const head = `${200 + random(400)}\n` + `ETag:"${random(1000)}"\nContent-Type:\xe9\n`.repeat(random(3))
		const size = random(50) === 0 ? 64 << 10 : random(40)
		return { kind, id, head, body: Buffer.alloc(size, random(256)) }
	})
}

const streamOf = frames => Buffer.concat([Buffer.from(preface), encode(frames)])

/** Returns the frames, and then the error if there is one. */
function parse(bytes, nextSize = () => bytes.length) {
	const results = []
	const parser = new FrameParser(frame => results.push(frame))
	try {
		for (let at = 0; at < bytes.length;) parser.push(bytes.subarray(at, (at += nextSize())))
	} catch (error) {
		assert.equal(error.message, "malformed frame on a shared connection")
		results.push("malformed")
	}
	return results
}

const splitsOf = (bytes, random) => () => 1 + random(bytes.length > 1000 && random(4) === 0 ? 20_000 : 20)

// httpapi/frame/frame_test.go has the same bytes.
test("writes the fixed format", () => {
	const stream = streamOf([{ kind: kinds.request, id: 258, head: "POST /db/k\nA:b c\n", body: Buffer.from("v") }])

	assert.equal(stream.toString("latin1"), "\0dht-merge\r\n\x01\0\0\0\0\0\0\x01\x02\0\0\0\x11\0\0\0\x01POST /db/k\nA:b c\nv")
})

test("reads the same frames however they are split", () => {
	for (let seed = 0; seed < seeds; seed++) {
		const random = randomOf(seed)
		const frames = randomFrames(random)
		const bytes = streamOf(frames)

		assert.deepEqual(parse(bytes, splitsOf(bytes, random)), frames, `seed ${seed}`)
	}
})

test("takes from garbled input only frames that are in it", () => {
	let refusals = 0
	for (let seed = 0; seed < seeds; seed++) {
		const random = randomOf(seed)
		const whole = streamOf(randomFrames(random))
		const bytes = whole.subarray(0, whole.length - random(2) * random(30))
		for (let i = random(3); i >= 0; i--) bytes[random(Math.min(bytes.length, 300))] ^= 1 << random(8)

		const results = parse(bytes)
		assert.deepEqual(parse(bytes, splitsOf(bytes, random)), results, `seed ${seed}`)

		const frames = results.filter(result => result !== "malformed")
		refusals += results.length - frames.length
		let at = preface.length
		for (const frame of frames) {
			const encoded = encode([frame])
			const start = Number.isSafeInteger(frame.id) ? 0 : 9 // Such an ID is rounded, and belongs to no call.
			assert.deepEqual(encoded.subarray(start), bytes.subarray(at + start, (at += encoded.length)), `seed ${seed}`)
		}
		for (const frame of frames.filter(({ kind }) => kind === kinds.response)) {
			const reply = new MergedReply(frame, false)
			assert.ok(reply.status >= 200 && reply.status < 600 && !reply.get("ETag")?.includes("\n"), `seed ${seed}`)
		}
	}
	assert.ok(refusals > seeds / 10, `only ${refusals} inputs were refused`)
})

test("refuses what no node sends, without waiting for the rest", () => {
	const response = { kind: kinds.response, id: 1, head: "200\n" }
	const prefixOf = frame => streamOf([frame]).subarray(0, preface.length + 17)

	for (const bytes of [
		Buffer.from("HTTP/1.1 400 Bad Request\r\n"),
		prefixOf({ ...response, kind: kinds.cancel }),
		prefixOf({ ...response, kind: kinds.goAway + 1 }),
		prefixOf({ ...response, head: "x".repeat((16 << 10) + 1) }),
		prefixOf({ ...response, body: Buffer.alloc((64 << 10) + 1) }),
		...["", "200", "100\n", "200\nETag\n", "200\nETag:1"].map(head => streamOf([{ ...response, head }])),
	]) {
		assert.deepEqual(parse(bytes), ["malformed"], JSON.stringify(bytes.toString("latin1")))
	}
})
