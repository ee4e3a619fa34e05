package chaos

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// contacts returns the value to pass to --join for each member.
func contacts(members ...*member) []string {
	var contacts []string
	for _, m := range members {
		contacts = append(contacts, m.Contact())
	}
	return contacts
}

func names(members ...*member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	return names
}

// member is one node, across its restarts.
type member struct {
	*harness.Node
	listenAddr   atomic.Pointer[string] // host:port of the latest process
	sharedClient *harness.Client        // for the clients that pick a random node
	proxy        *faultinject.Proxy     // nil if the cluster has no network faults
	peerAddr     string                 // the proxy's target; "" means listenAddr
	disk         *faultinject.Disk      // nil if the cluster has no disk faults
	credentials  *credentials           // nil for plain HTTP without tokens
	zone         string                 // set even if the node runs without --zone; "" if unzoned
	weight       int

	healthy    atomic.Bool  // no fault currently affects the node
	faultCount atomic.Int64 // number of faults that have affected the node

	inUse         sync.RWMutex    // read-locked during each client request
	allowed       context.Context // cancelled when clients must stop using the node; guarded by inUse
	cancelAllowed func()
}

// newClient returns a client with its own connections, which follows the node to a new port after a restart.
func (m *member) newClient() *harness.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return m.credentials.dial(ctx, network, *m.listenAddr.Load()) // bypasses the proxy
	}
	client := harness.NewClientVia(dial, m.Name)
	if m.credentials != nil {
		client.Token = m.credentials.token
	}
	return client
}

// addressViaProxy returns the proxy's address, where network faults affect clients too. Without a proxy, it returns the
// node's address.
func (m *member) addressViaProxy() string {
	if m.proxy == nil {
		return *m.listenAddr.Load()
	}
	return m.proxy.Address
}

// launch starts the node's process and does not wait for it.
func (m *member) launch(port int, flags ...string) error {
	m.Launch(port, flags...)
	address := m.Address()
	m.listenAddr.Store(&address)
	if m.proxy == nil {
		return nil
	}
	m.proxy.SetPID(m.PID())
	return m.proxy.Serve(cmp.Or(m.peerAddr, address))
}

// beginFault marks the node as affected by a fault. Requests through it may fail until endFault.
func (m *member) beginFault() {
	m.faultCount.Add(1)
	m.healthy.Store(false)
}

func (m *member) endFault() { m.healthy.Store(true) }

// trackHealth returns a function that reports whether the node has stayed healthy since trackHealth was called.
func (m *member) trackHealth() (stayedHealthy func() bool) {
	before, healthy := m.faultCount.Load(), m.healthy.Load()
	return func() bool { return healthy && m.healthy.Load() && m.faultCount.Load() == before }
}

// setAllowed opens or closes the node to clients. It cancels long polls and watches, and waits for the requests in
// flight.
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

// tryAcquire reports whether the node is open to clients. If so, call done after the request.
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

// acquire is like tryAcquire, but waits for the node to open. It fails when ctx is done.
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

// hasData reports whether the node has a data directory to restart from.
func (m *member) hasData() bool {
	_, err := os.Stat(m.DataDir)
	return err == nil
}

// rollBackDataDir replaces the node's data directory with the copy that snapshotDataDir made.
func (m *member) rollBackDataDir() error {
	return errors.Join(os.RemoveAll(m.DataDir), os.Rename(m.DataDir+".copy", m.DataDir))
}

// disconnect makes the proxy refuse connections, as the kernel would for a stopped node without a proxy.
func (m *member) disconnect() {
	if m.proxy != nil {
		m.proxy.Refuse()
	}
}

// startLeave sends one leave request in the background. The channel receives its result.
func (m *member) startLeave() <-chan error {
	client, result := m.Client, make(chan error, 1)
	go func() { result <- client.Leave() }()
	return result
}
