package transport

import (
	"errors"
	"net"
	"sync"
)

// both accepts what comes to either of two addresses.
type both struct {
	net.Listener // Addr is the address of the first
	second       net.Listener
	begin        sync.Once // with the first Accept, because without one no connection may stay behind
	accepted     chan accepting
}

type accepting struct {
	net.Conn
	err error
}

// Both returns a listener that accepts what comes to first or second.
func Both(first, second net.Listener) net.Listener {
	return &both{Listener: first, second: second, accepted: make(chan accepting)}
}

func (b *both) acceptAll() {
	var open sync.WaitGroup
	for _, one := range []net.Listener{b.Listener, b.second} {
		open.Go(func() {
			for {
				nc, err := one.Accept()
				if errors.Is(err, net.ErrClosed) {
					return
				}
				b.accepted <- accepting{nc, err}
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
func (b *both) Accept() (net.Conn, error) {
	b.begin.Do(b.acceptAll)
	a, open := <-b.accepted
	if !open {
		return nil, net.ErrClosed
	}
	return a.Conn, a.err
}

func (b *both) Close() error { return errors.Join(b.Listener.Close(), b.second.Close()) }
