package lincheck

import "time"

// Kind is the kind of a client's request for a key.
type Kind uint8

const (
	Read        Kind = iota
	Write            // a value that no other operation writes
	Remove           // the key
	Create           // Write if the key has no value
	Replace          // Write if the key's value has a certain ETag
	RemoveMatch      // Remove if the key's value has a certain ETag
	Renew            // give the key's value another TTL; with a Tag if it has that ETag
	Add              // add to the number that is the key's value; only for counters
)

func (k Kind) String() string {
	return [...]string{"read", "write", "remove", "create", "replace", "remove match", "renew", "add"}[k]
}

// Unconditional returns the kind without its condition.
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
	Value string // Write, Create, Replace
	By    int64  // Add
	// For Replace, RemoveMatch and Renew, the ETag that the value must have; for Read, the known one.
	Tag string
	TTL time.Duration // for Write, Create, Replace and Renew, the time to live; 0 means for ever
	// Wait is how long the request may wait. A Create waits until the key has no value. A Read waits until
	// the key has a value, or, with a Tag, another version. 0 means no wait.
	Wait time.Duration
	Node string // name of the node that gets the request, for people; may be empty
}

// waitTimedOut reports whether the request has waited without success. It was then carried out when the time was
// over.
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

// Unconditional returns the same without its condition.
func (in Input) Unconditional() Input {
	in.Kind, in.Tag = in.Kind.Unconditional(), ""
	return in
}

// Output is the answer to the client.
type Output struct {
	Unknown bool   // no answer, or one without an outcome, so the operation may have taken effect
	Refused bool   // the condition did not hold
	Found   bool   // for Read, the key has a value; for Remove, it had one
	Value   string // Read; for Add, the sum
	Tag     string // ETag of the key's value after the operation; "" if it has none
}
