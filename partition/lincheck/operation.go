package lincheck

import "time"

// Kind is the kind of a client's request for a key.
type Kind uint8

const (
	Read  Kind = iota
	Write      // set the value, which must be unique in the history
	Remove
	Create      // Write if the key has no value
	Replace     // Write if the key's value has a certain ETag
	RemoveMatch // Remove if the key's value has a certain ETag
	Renew       // set the value's TTL; with a Tag, only if it has that ETag
	Add         // add to a counter
)

func (k Kind) String() string {
	return [...]string{"read", "write", "remove", "create", "replace", "remove match", "renew", "add"}[k]
}

// Unconditional maps a conditional write or delete to Write or Remove, and leaves other kinds unchanged.
func (k Kind) Unconditional() Kind {
	switch k {
	case Create, Replace:
		return Write
	case RemoveMatch:
		return Remove
	}
	return k
}

// Input is a client's request for one key.
type Input struct {
	Kind  Kind
	Key   string
	Value string // for Write, Create and Replace
	By    int64  // the increment of an Add
	// Tag is the required ETag for Replace, RemoveMatch and Renew, and the ETag that the client knows for Read.
	Tag string
	TTL time.Duration // for Write, Create, Replace and Renew; 0 means no expiry
	// Wait makes the request a long poll with this timeout. A Create waits until the key has no value. A Read
	// waits until the key has a value or, with a Tag, another version.
	Wait time.Duration
	Node string // name of the node that gets the request, for Explain; may be empty
}

// waitTimedOut reports whether the request was a long poll that timed out. Such a request took effect after the
// whole wait.
func (in Input) waitTimedOut(out Output) bool {
	switch {
	case in.Wait == 0 || out.Unknown:
		return false
	case in.Kind == Read && in.Tag == "":
		return !out.Found
	case in.Kind == Read:
		return out.Tag == in.Tag
	}
	return out.Refused
}

func (in Input) Unconditional() Input {
	in.Kind = in.Kind.Unconditional()
	in.Tag = ""
	return in
}

// Output is the response to an Input.
type Output struct {
	Unknown bool   // unknown outcome: the operation may or may not have taken effect
	Refused bool   // the condition did not hold
	Found   bool   // for Read, the key has a value; for Remove, it had one
	Value   string // the value of a Read, or the sum of an Add
	Tag     string // ETag of the key's value after the operation; "" if it has none
}
