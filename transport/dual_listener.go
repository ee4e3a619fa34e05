package transport

import (
	"errors"
	"net"
	"sync"
)

// dualListener accepts what comes to either of two addresses.
type dualListener struct {
	net.Listener // Addr is the address of the first
	second       net.Listener
	startOnce    sync.Once // with the first Accept, because without one no connection may stay behind
	accepted     chan acceptResult
}

type acceptResult struct {
	net.Conn
	err error
}

// Both returns a listener that accepts what comes to first or second.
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

// Accept implements net.Listener. After Close it still returns the connections that were accepted before,
// because a client may have sent a request there.
func (b *dualListener) Accept() (net.Conn, error) {
	b.startOnce.Do(b.acceptAll)
	a, open := <-b.accepted
	if !open {
		return nil, net.ErrClosed
	}
	return a.Conn, a.err
}

func (b *dualListener) Close() error { return errors.Join(b.Listener.Close(), b.second.Close()) }
