package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// EncodeRequest returns the message to the node that must answer. It has two parts, which arrive as one.
func EncodeRequest(q Call) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(room(q, false)))
	defer c.Return()
	opcode := q.opcode()
	wire.Byte(c, &opcode)
	q.request(c)
	return c.Written()
}

// DecodeRequest reads what EncodeRequest returned. Keys and values are parts of body. Error: ErrMalformed.
func DecodeRequest(body []byte) (Call, error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	var opcode byte
	wire.Byte(c, &opcode)
	q := newCall(opcode)
	if q == nil {
		return nil, ErrMalformed
	}
	if q.request(c); c.End() != nil {
		return nil, ErrMalformed
	}
	return q, nil
}

// EncodeResponse returns the message that is sent back: the answer in q, or err.
func EncodeResponse(q Call, err error) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(room(q, true)))
	defer c.Return()
	codeAnswer(c, q, &err)
	return c.Written()
}

// DecodeResponse reads what EncodeResponse returned into q. Keys and values are parts of body.
func DecodeResponse(q Call, body []byte) (err error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	if codeAnswer(c, q, &err); c.End() != nil {
		return errMalformedAnswer
	}
	return err
}

// codeAnswer codes an answer, or the error that takes its place.
func codeAnswer(c *wire.Coder, q Call, err *error) {
	var commit *partition.Seq
	if w, ok := q.(*Write); ok {
		commit = &w.Outcome.Commit
	}
	if codeError(c, err, commit); *err == nil {
		q.response(c)
	}
}

// headBytes is what most questions and answers take at most, besides keys and values.
const headBytes = 64

// room returns how many bytes the question or the answer of q takes, about. A message with many keys and
// values would otherwise be copied several times while it grows.
func room(q Call, response bool) int {
	bytes := headBytes
	switch q := q.(type) {
	case *Batch:
		for _, r := range q.Requests {
			if bytes += headBytes; response {
				bytes += len(r.Result.Record.Value)
			} else {
				bytes += len(r.Op.Key) + len(r.Op.Value)
			}
		}
	case *List:
		if response {
			bytes += roomForAll(q.Page.Items)
		}
	case *SnapshotPage:
		if response {
			bytes += roomForAll(q.Items)
		}
	}
	return bytes
}

// listedBytes is the least number of bytes that codeListed writes.
const listedBytes = 5

// codeListed codes an item of a listing, a backup or a feed. The meaning of flag depends on which of them it
// is.
// Carries all fields of partition.Record.
func codeListed(c *wire.Coder, flag *bool, item *partition.Listed) {
	c.Flags(flag, &item.LeftOut)
	c.Bytes(&item.Key)
	wire.Number(c, &item.Record.Stamp)
	wire.Number(c, &item.TTL)
	c.Bytes(&item.Record.Value)
}

// roomForAll returns about how many bytes codeListed writes for all items.
func roomForAll(items []partition.Listed) (bytes int) {
	for i := range items {
		bytes += len(items[i].Key) + len(items[i].Record.Value) + 24
	}
	return bytes
}

// codePartitions codes ascending numbers. Each is coded as its difference from the number before.
func codePartitions(c *wire.Coder, partitions *[]partition.ID) {
	wire.List(c, partitions, 1)
	last := partition.ID(0)
	for i := range *partitions {
		p := &(*partitions)[i]
		more := *p - last
		wire.Number(c, &more)
		last += more
		c.Check(last >= more) // or the number is too large
		if c.Reading() {
			*p = last
		}
	}
}

func codeStamps(c *wire.Coder, stamps *[]partition.Stamp) {
	wire.List(c, stamps, 1)
	for i := range *stamps {
		wire.Number(c, &(*stamps)[i])
	}
}
