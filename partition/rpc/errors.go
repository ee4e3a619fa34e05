package rpc

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// ErrMalformed is the answer to a message that is not a valid question.
var ErrMalformed = fmt.Errorf("%w: malformed request", partition.ErrUnavailable)

// errMalformedResponse says that anything may have happened.
var errMalformedResponse = fmt.Errorf("%w: malformed reply", partition.ErrUnknown)

// errorKinds are the errors that nodes send each other, by number. An error that is none of them is sent as
// the first one, which promises nothing. An error that matches several is sent as the first of these.
var errorKinds = [...]error{
	1: partition.ErrUnknown,
	2: partition.ErrNoSpace, // before ErrUnavailable, because ErrNoSpace wraps that
	3: partition.ErrUnavailable,
	4: partition.ErrNotPrimary,
	5: partition.ErrOldID,
}

// maxErrorText bounds the text of an error, in bytes.
const maxErrorText = 512

// remoteError is an error that another node has sent: one of errorKinds, with the text of that node.
type remoteError struct {
	kind error
	text string
}

func (e *remoteError) Error() string { return e.text }

func (e *remoteError) Unwrap() error { return e.kind }

// codeError codes the first byte of an answer. It is 0, or the number of an error, whose text ends the
// answer. Some errors of writes come with a commit sequence. commit is nil if the Call is not a write.
func codeError(c *wire.Coder, err *error, commit *partition.Seq) {
	var kind byte
	if *err != nil {
		kind = kindOf(*err)
	}
	if wire.Byte(c, &kind); kind == 0 {
		*err = nil // a caller may ask again with the same Call, which then has the last error
		return
	}
	var none partition.Seq
	if commit == nil {
		commit = &none
	}
	wire.Number(c, commit)
	if !c.Reading() {
		text := []byte((*err).Error())
		text = text[:min(len(text), maxErrorText)]
		c.Rest(&text)
		return
	}
	var text []byte
	c.Rest(&text)
	if int(kind) >= len(errorKinds) {
		c.Check(false)
		return
	}
	if len(text) == 0 || len(text) > maxErrorText || !utf8.Valid(text) {
		text = []byte(errorKinds[kind].Error())
	}
	*err = &remoteError{kind: errorKinds[kind], text: string(text)}
}

func kindOf(err error) byte {
	for i := 1; i < len(errorKinds); i++ {
		if errors.Is(err, errorKinds[i]) {
			return byte(i)
		}
	}
	return 1
}
