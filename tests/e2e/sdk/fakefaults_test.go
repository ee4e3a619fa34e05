//go:build e2e

package sdk_test

import (
	"net/http"
	"strings"
	"time"
)

// faults holds the injected faults of a fakeCluster, and related counters. fakeCluster.mu guards all fields.
type faults struct {
	frozen       string // names of the nodes that ignore new requests
	slowNodes    string // names of the nodes that report being bypassed as slow
	probes       int    // requests for /healthz
	sentToFrozen int    // key requests sent to a node that was already frozen
	blocked      int    // requests for a locked key, and writes without space
	othersAt     string // the node of each read of the key "other"
	atNextWrite  func()

	hidesRing        bool // requests for the ring hang
	delaysReadyz     bool // /readyz takes lateDelay
	breaksNextReadyz bool // the next request for /readyz breaks
}

// slowDelay is longer than a client needs to detect an unresponsive node.
const slowDelay = 4500 * time.Millisecond

// applyFaults applies the faults of a node to a request. It does not return if the node is frozen.
func (f *fakeCluster) applyFaults(name string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	isFrozen := strings.Contains(f.frozen, name)
	switch {
	case r.URL.Path == "/healthz":
		f.probes++
	case isFrozen && strings.HasPrefix(r.URL.Path, "/db"):
		f.sentToFrozen++
	case r.Method != http.MethodGet && f.atNextWrite != nil:
		f.atNextWrite()
		f.atNextWrite = nil
	}
	if strings.Contains(f.slowNodes, name) {
		w.Header().Set("DHT-Sick", "pauses")
	}
	before := f.faults
	isLookup := r.URL.Path == "/readyz"
	if isLookup {
		f.breaksNextReadyz = false
	}
	f.mu.Unlock()

	switch {
	case isFrozen, before.hidesRing && r.URL.Path == "/dht/ring":
		f.respond(w, r, "HANGBREAK")
	case isLookup && before.breaksNextReadyz:
		f.respond(w, r, "BREAK")
	case isLookup && before.delaysReadyz:
		time.Sleep(lateDelay)
	}
}

// applyFaultMarkers executes these prefixes of a script's line, in this order, and returns the rest:
//
//	FREEZE  the node responds to no later request, not even to a probe
//	SICKEN  its later responses say that it is bypassed
//	SLOW    the response comes after slowDelay
func (f *fakeCluster) applyFaultMarkers(name, line string) string {
	line, freezes := strings.CutPrefix(line, "FREEZE")
	if freezes {
		f.locked(func() { f.frozen += name })
	}

	line, becomesSlow := strings.CutPrefix(line, "SICKEN")
	if becomesSlow {
		f.locked(func() { f.slowNodes += name })
	}

	line, isSlow := strings.CutPrefix(line, "SLOW")
	if isSlow {
		time.Sleep(slowDelay)
	}
	return line
}

// moveAtNextWrite is like move, but takes effect when the next write arrives, so the client cannot detect the move
// beforehand.
func (f *fakeCluster) moveAtNextWrite(nodes, joined string) {
	f.locked(func() {
		f.atNextWrite = func() { f.left, f.joined = nodes, joined }
	})
}

func (f *fakeCluster) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}
