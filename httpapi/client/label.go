package client

import (
	"net/http"
	"sync/atomic"
)

// labelFence keeps a Client in its deployment. A drill on copied data directories has the cluster ID of production,
// and its ring may list production's addresses. So requests to a discovered address carry the label that came with
// the addresses, and a node with another label refuses them.
//
// The given addresses are the user's choice, and are not fenced. That lets a Client outlive a change of the label.
type labelFence struct {
	given []string
	label atomic.Pointer[string] // nil until a node has listed addresses
}

// learn records the label of a successful response, if that lists addresses.
func (f *labelFence) learn(path string, response http.Header) {
	if path == ringPath || path == statusPath {
		f.label.Store(new(response.Get(labelHeader)))
	}
}

// labelFor returns the label for a request to a discovered address, and "" for a given one.
func (f *labelFence) labelFor(address string) string {
	label := f.current()
	if label != "" && f.covers(address) {
		return label
	}
	return ""
}

// current returns the label that was learnt last, or "".
func (f *labelFence) current() string {
	if label := f.label.Load(); label != nil {
		return *label
	}
	return ""
}

func (f *labelFence) covers(address string) bool { return !hasAddress(f.given, address) }
