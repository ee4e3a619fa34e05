package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// EncodeRequest returns the message to the node that must answer. It has two parts, which arrive as one.
func EncodeRequest(call Call) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(sizeHint(call, false)))
	defer c.Return()
	opcode := call.opcode()
	wire.Byte(c, &opcode)
	call.request(c)
	return c.Written()
}

// DecodeRequest reads what EncodeRequest returned. Keys and values are parts of body. Error: ErrMalformed.
func DecodeRequest(body []byte) (Call, error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	var opcode byte
	wire.Byte(c, &opcode)
	call := newCall(opcode)
	if call == nil {
		return nil, ErrMalformed
	}
	if call.request(c); c.End() != nil {
		return nil, ErrMalformed
	}
	return call, nil
}

// EncodeResponse returns the message that is sent back: the answer in q, or err.
func EncodeResponse(call Call, err error) (head, rest []byte) {
	c := wire.Borrow(wire.Encoder(sizeHint(call, true)))
	defer c.Return()
	codeResponse(c, call, &err)
	return c.Written()
}

// DecodeResponse reads what EncodeResponse returned into q. Keys and values are parts of body.
func DecodeResponse(call Call, body []byte) (err error) {
	c := wire.Borrow(wire.Decoder(body))
	defer c.Return()
	if codeResponse(c, call, &err); c.End() != nil {
		return errMalformedResponse
	}
	return err
}

// codeResponse codes an answer, or the error that takes its place.
func codeResponse(c *wire.Coder, call Call, err *error) {
	var commit *partition.Seq
	if w, ok := call.(*Write); ok {
		commit = &w.Outcome.Commit
	}
	if codeError(c, err, commit); *err == nil {
		call.response(c)
	}
}

// overheadBytes is what most questions and answers take at most, besides keys and values.
const overheadBytes = 64

// sizeHint returns how many bytes the question or the answer of q takes, about. A message with many keys and
// values would otherwise be copied several times while it grows.
func sizeHint(call Call, response bool) int {
	bytes := overheadBytes
	switch call := call.(type) {
	case *Batch:
		for _, r := range call.Requests {
			if bytes += overheadBytes; response {
				bytes += len(r.Result.Record.Value)
			} else {
				bytes += len(r.Op.Key) + len(r.Op.Value)
			}
		}
	case *List:
		if response {
			bytes += listedSizeHint(call.Page.Items)
		}
	case *SnapshotPage:
		if response {
			bytes += listedSizeHint(call.Items)
		}
	}
	return bytes
}

// minListedBytes is the least number of bytes that codeListed writes.
const minListedBytes = 5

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

// listedSizeHint returns about how many bytes codeListed writes for all items.
func listedSizeHint(items []partition.Listed) (bytes int) {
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
		delta := *p - last
		wire.Number(c, &delta)
		last += delta
		c.Check(last >= delta) // or the number is too large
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
