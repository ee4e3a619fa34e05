package transport

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// recordingListener returns a Listener that appends the server name of each handshake that it computes to names.
func recordingListener(names *[]string) *Listener {
	cfg := &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		*names = append(*names, hello.ServerName)
		return nil, io.EOF
	}}
	return &Listener{
		Logger:  slog.New(slog.DiscardHandler),
		Clients: func(*tls.ClientHelloInfo) (*tls.Config, error) { return cfg, nil },
	}
}

func TestQueuedHandshakesAlternateBetweenNewestAndOldestLiveClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var order []string
		l := recordingListener(&order)
		l.nextSlot().clientQueue.enter()
		for name := range strings.FieldsSeq("dead a b c d dead dead e") {
			near, far := net.Pipe()
			go tls.Client(near, &tls.Config{ServerName: name}).Handshake()
			go (&Accepted{Conn: far, listener: l}).ConnectionState()
			synctest.Wait()
			if name == "dead" {
				far.Close()
			}
		}

		l.nextSlot().clientQueue.leave(true)
		synctest.Wait()
		if want := strings.Fields("e a d b c"); !slices.Equal(order, want) {
			t.Errorf("got handshakes in the order %v, want %v", order, want)
		}
	})
}

func TestNodeHandshakeDoesNotWaitInClientQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		credentials, err := NewCredentials(CredentialsConfig{Secret: "the secret of this test's cluster"})
		if err != nil {
			t.Fatal(err)
		}
		l := &Listener{Credentials: credentials, Logger: slog.New(slog.DiscardHandler)}
		l.nextSlot().clientQueue.enter()

		near, far := net.Pipe()
		go tls.Client(near, credentials.tlsConfig()).Handshake()
		if !(&Accepted{Conn: far, listener: l}).ConnectionState().HandshakeComplete {
			t.Error("the node's handshake failed while a client had the turn")
		}
	})
}

func TestClientThatLeavesIdleListenerIsNotCountedAsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		l := &Listener{Logger: slog.New(slog.DiscardHandler)}
		l.Clients = func(*tls.ClientHelloInfo) (*tls.Config, error) { return &tls.Config{}, far.Close() }

		go tls.Client(near, &tls.Config{ServerName: "probe"}).Handshake()
		(&Accepted{Conn: far, listener: l}).ConnectionState()
		if dropped := l.handshakes.Dropped.Load(); dropped != 0 {
			t.Errorf("got %d dropped handshakes, though none had to wait", dropped)
		}
	})
}

func TestBusySlotDoesNotDelayOtherSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var computed []string
		l := recordingListener(&computed)
		l.handshakes.Limit = 2
		busy := l.nextSlot()
		busy.clientQueue.enter()

		for name := range strings.FieldsSeq("a b c") {
			near, far := net.Pipe()
			go tls.Client(near, &tls.Config{ServerName: name}).Handshake()
			go (&Accepted{Conn: far, listener: l}).ConnectionState()
			synctest.Wait()
			far.Close()
		}
		if queued := l.handshakes.Queued.Load(); queued != 1 || !slices.Equal(computed, []string{"a", "c"}) {
			t.Errorf("got the handshakes %v with %d queued, want a and c with 1 queued", computed, queued)
		}

		busy.clientQueue.leave(true)
		synctest.Wait()
		if queued, dropped := l.handshakes.Queued.Load(), l.handshakes.Dropped.Load(); queued != 0 || dropped != 1 {
			t.Errorf("got %d queued and %d dropped handshakes, want 0 and 1", queued, dropped)
		}
	})
}
