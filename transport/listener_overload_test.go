package transport

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestQueuedHandshakeIsSkippedAfterTimeoutOrEviction(t *testing.T) {
	for name, meanwhile := range map[string]func(net.Conn){
		"nothing":  func(net.Conn) {},
		"eviction": func(c net.Conn) { c.Close() },
		"timeout":  func(net.Conn) { time.Sleep(2 * acceptTimeout) },
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			defer far.Close()
			isComputed := false
			certificate := func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				isComputed = true
				return nil, io.EOF
			}
			l := &Listener{Logger: slog.New(slog.DiscardHandler), Clients: func(*tls.ClientHelloInfo) (*tls.Config, error) {
				meanwhile(far)
				return &tls.Config{GetCertificate: certificate}, nil
			}}

			go tls.Client(near, &tls.Config{ServerName: "node"}).Handshake()
			(&Accepted{Conn: far, listener: l}).ConnectionState()

			if isComputed != (name == "nothing") {
				t.Errorf("after %s: computed is %t", name, isComputed)
			}
		})
	}
}
