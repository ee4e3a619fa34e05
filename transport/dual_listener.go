package transport

import (
	"errors"
	"net"
	"sync"
)

type dualListener struct {
	net.Listener // the first listener, which provides Addr
	second       net.Listener
	// startOnce starts the accept loops at the first Accept. If they ran earlier and Accept was never called, they
	// would hold connections that nobody serves or closes.
	startOnce sync.Once
	accepted  chan acceptResult
}

type acceptResult struct {
	net.Conn
	err error
}

// Both returns a listener that accepts the connections of first and second.
func Both(first, second net.Listener) net.Listener {
	return &dualListener{Listener: first, second: second, accepted: make(chan acceptResult)}
}

func (b *dualListener) acceptAll() {
	var open sync.WaitGroup
	for _, ln := range []net.Listener{b.Listener, b.second} {
		open.Go(func() {
			for {
				nc, err := ln.Accept()
				if errors.Is(err, net.ErrClosed) {
					return
				}
				b.accepted <- acceptResult{nc, err}
			}
		})
	}

	go func() {
		open.Wait()
		close(b.accepted)
	}()
}

// Accept implements net.Listener. After Close it still returns the connections that were accepted before, because
// their clients may have sent a request.
func (b *dualListener) Accept() (net.Conn, error) {
	b.startOnce.Do(b.acceptAll)
	a, open := <-b.accepted
	if !open {
		return nil, net.ErrClosed
	}
	return a.Conn, a.err
}

func (b *dualListener) Close() error { return errors.Join(b.Listener.Close(), b.second.Close()) }
