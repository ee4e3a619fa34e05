package transport

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"syscall"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// How a restart is told from a copy.
//
// A process that starts on a copy of a node's data has that node's ID and a new incarnation, as after a restart. The
// difference is that the original, the incumbent, still runs. So a node that has a connection with one incarnation of
// a peer probes it before it admits another:
//
//	the incumbent                            the newcomer is
//	has no connection                        admitted without a probe, as after nearly every restart
//	responds                                 refused as a copy
//	is no longer at its address              admitted
//	is silent                                told to retry, until the silence has closed the connections
//
// A copy that kept calling would get in when the incumbent restarts. So it withdraws: it neither dials nor accepts
// connections again. A process at the address that its data remembers does not, since it may be the original, back
// after a copy has taken its place. It gets in when that copy stops.

// probeTimeout leaves a caller time to get the refusal within its own timeout, which may be a second.
const probeTimeout = 500 * time.Millisecond

// checkIncumbent returns a refusal if another process that has the newcomer's ID runs, or may still run.
func (t *Transport) checkIncumbent(newcomer Identity) *Refusal {
	incumbent, found := t.incumbent(newcomer)
	if !found || failpoint.On(failpoint.AdmitCopies) {
		return nil
	}

	responder, err := t.probe(incumbent.Address)
	switch {
	case err == nil && responder == incumbent:
		t.logCopy(newcomer, incumbent)
		return refuse(http.StatusLocked, "node %v runs at %s, and the caller has a copy of its data", incumbent.Node, incumbent.Address)
	case err == nil, errors.Is(err, syscall.ECONNREFUSED):
		return nil
	}
	return refuse(http.StatusServiceUnavailable, "node %v may still run at %s: try again later", incumbent.Node, incumbent.Address)
}

// incumbent returns another process with the newcomer's ID that is connected. If both have started at once, they may
// differ only by their address. The process in the map has none, because the cluster has admitted it.
func (t *Transport) incumbent(newcomer Identity) (Identity, bool) {
	address, inc, inMap := t.cfg.Resolve(newcomer.Node)
	isAdmitted := inMap && inc == newcomer.Incarnation && address == newcomer.Address
	if newcomer.Cluster != t.cfg.Self.Cluster || isAdmitted {
		return Identity{}, false
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range t.connectedLocked(newcomer.Node) {
		if id != newcomer {
			return id, true
		}
	}
	return Identity{}, false
}

// connectedLocked returns who is at the other end of each open lane with a peer. Raft's streams do not count: they
// have no keep-alives, so they outlast a machine that is switched off.
func (t *Transport) connectedLocked(id partition.NodeID) (remotes []Identity) {
	p := t.peers[id]
	if p == nil {
		return nil
	}
	for _, c := range slices.Concat(p.inbound[:], p.outbound[:]) {
		if c != nil && c.remote.Node == id && c.ctx.Err() == nil {
			remotes = append(remotes, c.remote)
		}
	}
	return remotes
}

// probe returns who responds to a handshake at an address. Concurrent probes share one, which also ends the recursion
// if two nodes probe each other.
func (t *Transport) probe(address string) (Identity, error) {
	responder, err, _ := t.probes.Do(address, func() (any, error) {
		c := newConn(t, kindVisit, 0, true)
		if !t.start(c, func() error { return t.dial(c, address) }) {
			return Identity{}, ErrClosed
		}

		timer := time.AfterFunc(probeTimeout, func() { c.close(context.DeadlineExceeded) })
		defer timer.Stop()
		select {
		case <-c.opened:
			c.close(errDone)
			return c.remote, nil
		case <-c.ctx.Done():
			return Identity{}, context.Cause(c.ctx)
		}
	})
	return responder.(Identity), err
}

// logCopy warns of each copy once.
func (t *Transport) logCopy(refused, incumbent Identity) {
	t.mu.Lock()
	p := t.peerLocked(refused.Node)
	isNew := p.lastCopy != refused
	p.lastCopy = refused
	t.mu.Unlock()
	if isNew {
		t.cfg.Logger.Warn("refused a process that runs on a copy of a live node's data", "peer", refused.Node,
			"address", incumbent.Address, "copy_address", refused.Address)
	}
}

// withdrawIfCopy ends all connections for good if err refuses this node as a copy, and it has moved.
func (t *Transport) withdrawIfCopy(err error) {
	refusal, ok := errors.AsType[*Refusal](err)
	if !ok || refusal.Status != http.StatusLocked || t.cfg.HasMoved == nil || !t.cfg.HasMoved() {
		return
	}
	if !t.withdrawn.CompareAndSwap(nil, refusal) {
		return
	}

	t.cfg.Logger.Error("this node is a copy of one that runs, and stays out of its cluster until it is restarted", "error", refusal)
	t.mu.Lock()
	conns := slices.Collect(maps.Keys(t.conns))
	t.mu.Unlock()
	for _, c := range conns {
		c.close(refusal)
	}
}
