package chaos

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// contacts returns the entries of members in a join list.
func contacts(members ...*member) []string {
	var contacts []string
	for _, m := range members {
		contacts = append(contacts, m.Contact())
	}
	return contacts
}

// names returns the names of members.
func names(members ...*member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	return names
}

// member is one node, over all its starts.
type member struct {
	*harness.Node
	listenAddr   atomic.Pointer[string] // host:port where the process listens since its last start
	sharedClient *harness.Client        // for clients that ask any node
	proxy        *proxy                 // in front of the node; nil: none
	zone         string                 // where the node is, whether it knows it or not; "": the cluster has no zones
	weight       int

	healthy    atomic.Bool  // it has no fault now
	faultCount atomic.Int64 // that it has had

	inUse         sync.RWMutex    // held for reading while a client waits for an answer
	allowed       context.Context // clients may ask until it ends; guarded by using
	cancelAllowed func()          // ends stay
}

// newClient returns a client of the node, with its own connections. After each restart it finds the node at
// its new port.
func (m *member) newClient() *harness.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, *m.listenAddr.Load()) // not through the proxy
	}
	return harness.NewClientVia(dial, m.Name)
}

// launch starts the node's process, and waits for nothing.
func (m *member) launch(port int, flags ...string) error {
	m.Launch(port, flags...)
	address := m.Address()
	m.listenAddr.Store(&address)
	if m.proxy == nil {
		return nil
	}
	return m.proxy.serve(address) // others can reach it
}

// beginFault notes that the node is about to have a fault. Then requests through it may fail.
func (m *member) beginFault() {
	m.faultCount.Add(1)
	m.healthy.Store(false)
}

// endFault notes that the node is well again.
func (m *member) endFault() { m.healthy.Store(true) }

// trackHealth returns a function that reports whether the node has had no fault since watch was called.
func (m *member) trackHealth() (stayedHealthy func() bool) {
	before, healthy := m.faultCount.Load(), m.healthy.Load()
	return func() bool { return healthy && m.healthy.Load() && m.faultCount.Load() == before }
}

// setAllowed says whether clients may ask the node. It returns when all clients that wait for the node have their
// answers, or have given up.
func (m *member) setAllowed(allowed bool) {
	if m.cancelAllowed != nil {
		m.cancelAllowed()
	}
	m.inUse.Lock()
	defer m.inUse.Unlock()
	m.allowed, m.cancelAllowed = context.WithCancel(context.Background())
	if !allowed {
		m.cancelAllowed()
	}
}

// tryAcquire reports whether a client may ask the node. The client then calls done when it has its answer.
func (m *member) tryAcquire() (done func(), ok bool) {
	if !m.inUse.TryRLock() {
		return nil, false
	}
	if m.allowed == nil || m.allowed.Err() != nil {
		m.inUse.RUnlock()
		return nil, false
	}
	return m.inUse.RUnlock, true
}

// acquire is tryAcquire that waits until the node may be asked. False: ctx has ended.
func (m *member) acquire(ctx context.Context) (done func(), ok bool) {
	for ctx.Err() == nil {
		if done, ok := m.tryAcquire(); ok {
			return done, true
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return nil, false
}

// hasData reports whether the node's next start finds what it has stored.
func (m *member) hasData() bool {
	_, err := os.Stat(m.DataDir)
	return err == nil
}

// rollBackDataDir replaces the node's data directory by the copy that was made of it.
func (m *member) rollBackDataDir() error {
	return errors.Join(os.RemoveAll(m.DataDir), os.Rename(m.DataDir+".copy", m.DataDir))
}

// disconnect makes the proxy refuse connections of other nodes, as the system does if there is no proxy.
func (m *member) disconnect() {
	if m.proxy != nil {
		m.proxy.refuse()
	}
}

// startLeave asks the node to leave, once. The channel gets the result.
func (m *member) startLeave() <-chan error {
	client, result := m.Client, make(chan error, 1)
	go func() { result <- client.Leave() }()
	return result
}
