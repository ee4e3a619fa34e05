package rpc

import (
	"pipelinedht/partition/latency"
	"pipelinedht/partition/wire"
)

// From partition.WaitsLevel on, a response that was held up starts with what it waited for at the primary, for the
// slow log of the node that took the request. Other responses do not pay for that.

// waitsMarker stands in the place of a response's status byte.
const waitsMarker byte = 0xff

// PrependWaits returns the head of a response with waits in front of it.
func PrependWaits(head []byte, waits []latency.Wait) []byte {
	c := wire.Borrow(wire.Encoder(overheadBytes))
	defer c.Return()
	codeWaits(c, &waits)
	return append(c.Whole(), head...)
}

// CutWaits is the inverse of PrependWaits. It leaves a malformed body to DecodeResponse, which refuses it.
func CutWaits(body []byte) (waits []latency.Wait, response []byte) {
	if len(body) == 0 || body[0] != waitsMarker {
		return nil, body
	}

	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	codeWaits(c, &waits)
	c.Rest(&response)
	if c.End() != nil {
		return nil, body
	}
	return waits, response
}

func codeWaits(c *wire.Coder, waits *[]latency.Wait) {
	const minWaitBytes = 2
	marker := waitsMarker
	wire.Byte(c, &marker)
	wire.List(c, waits, minWaitBytes)

	for i := range *waits {
		w := &(*waits)[i]
		what := []byte(w.What)
		c.Bytes(&what)
		w.What = string(what)
		wire.Number(c, &w.Took)
	}
}
