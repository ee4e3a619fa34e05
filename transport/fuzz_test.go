package transport

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"testing/iotest"
)

// The frames that readFrame accepts must encode to a prefix of its input.
func FuzzFrames(f *testing.F) {
	const limit = 4096
	encode := func(frames ...frame) (stream []byte) {
		for _, f := range frames {
			f.parts = [][]byte{f.body}
			header := f.header()
			stream = append(append(stream, header[:]...), f.body...)
		}
		return stream
	}

	good := encode(frame{kind: frameMessage, body: []byte("m")}, frame{kind: frameRequest, callID: 7, body: make([]byte, 300)})
	f.Add(good)
	f.Add(good[:200])
	f.Add(encode(frame{kind: frameReply, callID: 1 << 63, body: make([]byte, limit+1)}))
	f.Add([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))

	f.Fuzz(func(t *testing.T, stream []byte) {
		in := bufio.NewReaderSize(iotest.HalfReader(bytes.NewReader(stream)), 64)
		var frames []frame
		for {
			got, err := readFrame(in, limit, func(int) error { return nil })
			if err != nil {
				break
			}
			if len(got.body) > limit {
				t.Errorf("body of %d bytes, limit %d", len(got.body), limit)
			}
			frames = append(frames, got)
		}

		if !bytes.HasPrefix(stream, encode(frames...)) {
			t.Errorf("%d frames were read that the stream %x does not begin with", len(frames), stream)
		}
	})
}

// Bytes that are not TLS must arrive unchanged. If they look like TLS, none of them may arrive.
func FuzzListener(f *testing.F) {
	credentials, err := NewCredentials(CredentialsConfig{Secret: "the secret of a fuzzed node"})
	if err != nil {
		f.Fatal(err)
	}

	hello := make([]byte, 4096)
	client, server := net.Pipe()
	go tls.Client(client, credentials.tlsConfig()).Handshake()
	n, err := server.Read(hello)
	if err != nil {
		f.Fatal(err)
	}
	server.Close()

	f.Add(hello[:n])
	f.Add(hello[:n/2])
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add([]byte{})

	listener := &Listener{Credentials: credentials, Logger: slog.New(slog.DiscardHandler)}
	f.Fuzz(func(t *testing.T, input []byte) {
		client, server := net.Pipe()
		defer client.Close()
		go io.Copy(io.Discard, client)
		go func() {
			client.Write(input)
			client.Close()
		}()

		a := &Accepted{Conn: server, listener: listener}
		defer a.Close()
		if a.ConnectionState().HandshakeComplete {
			t.Errorf("%x was accepted as a node", input)
		}

		got, _ := io.ReadAll(a)
		if len(input) > 0 && input[0] == tlsHandshakeByte {
			input = nil
		}
		if !bytes.Equal(got, input) {
			t.Errorf("%x arrived as %x", input, got)
		}
	})
}

// A valid hello must survive a round trip.
func FuzzHello(f *testing.F) {
	read := func(text string) (hello, error) {
		return parseHello(&http.Request{Header: http.Header{helloHeader: {text}}})
	}
	f.Add(`{"from":{"cluster":"00000000000000c1","node":"0000000000000002","incarnation":1,"address":"a:1"},"kind":"small","target":"0000000000000001"}`)
	f.Add(`{"from":{"node":"0000000000000002","address":"[::1]:1"},"kind":"visit"}`)
	f.Fuzz(func(t *testing.T, text string) {
		h, err := read(text)
		if err != nil {
			return
		}
		again, err := json.Marshal(h)
		if err != nil {
			t.Fatal(err)
		}
		if same, err := read(string(again)); err != nil || same != h {
			t.Errorf("%q is %+v, and written again %+v, error %v", text, h, same, err)
		}
	})
}

// Whatever the other side responds, a failed handshake returns no identity and no long reason.
func FuzzHandshakeResponse(f *testing.F) {
	f.Add([]byte("HTTP/1.1 101 Switching Protocols\r\nUpgrade: pipelinedht/5\r\nDht-Hello: {\"node\":\"0000000000000002\"}\r\n\r\n"))
	f.Add([]byte("HTTP/1.1 401 Unauthorized\r\nUpgrade: pipelinedht/5\r\nContent-Length: 9999\r\n\r\nno"))
	f.Add([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n"))
	transport := New(Config{})
	f.Fuzz(func(t *testing.T, resp []byte) {
		client, server := net.Pipe()
		defer client.Close()
		go func() {
			defer server.Close()
			http.ReadRequest(bufio.NewReader(server))
			server.Write(resp)
		}()
		remote, err := transport.clientHandshake(client, bufio.NewReader(client), "a:1", hello{Kind: kindVisit})
		var refusal *Refusal
		if err != nil && (remote != Identity{} || errors.As(err, &refusal) && len(refusal.Reason) > 512) {
			t.Errorf("%q makes %+v, error %v", resp, remote, err)
		}
	})
}
