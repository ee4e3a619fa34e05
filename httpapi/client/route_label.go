package client

import (
	"net/http"
	"sync/atomic"
)

// labelFence keeps a Client from reaching another deployment. A test cluster started from copied data directories has
// production's cluster ID, and its partition map may list production's addresses. So requests to a discovered address
// carry the cluster label of the node that listed the address, and nodes with a different label reject them.
//
// Addresses passed to New are the user's choice, and are not fenced. That lets a Client keep working when the label
// changes.
type labelFence struct {
	given []string
	label atomic.Pointer[string] // nil until a node has listed addresses
}

// learn records the cluster label of a successful response that lists node addresses.
func (f *labelFence) learn(path string, response http.Header) {
	if path == ringPath || path == statusPath {
		f.label.Store(new(response.Get(labelHeader)))
	}
}

// labelFor returns the cluster label to send to address, or "" if the address was passed to New.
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
