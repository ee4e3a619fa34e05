package httpconn

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// chunkedConn is a connection that delivers a text a few bytes at a time.
type chunkedConn struct {
	net.Conn
	text []byte
	size int
}

func (p *chunkedConn) Read(b []byte) (int, error) {
	if len(p.text) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.text[:min(len(p.text), p.size)])
	p.text = p.text[n:]
	return n, nil
}

// For any input, net/http gets the bytes unchanged, but never a head with more than maxHeaderLines.
func FuzzHeads(f *testing.F) {
	many := strings.Repeat("a:b\n", 300)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n\r\n", 10)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n"+many+"\r\n", 7)
	f.Add("\r\nGET / HTTP/1.1\nHost: x\n\r\r\n \n"+many+"\n", 4096)
	f.Add("PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1200\r\n\r\n"+many, 50)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n"+strings.Repeat("a: b\r\n \r\n\t\r\n", 200)+"\r\n", 1)

	f.Fuzz(func(t *testing.T, text string, size int) {
		c := &clientConn{Conn: &chunkedConn{text: []byte(text), size: max(size, 1)}, markDisconnected: func() {}}
		c.resetHeaderCount(true)
		in := bufio.NewReader(io.LimitReader(c, maxHeaderBytes))
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}

		lines := 0
		for _, values := range r.Header {
			lines += len(values)
		}
		if lines > maxHeaderLines {
			t.Fatalf("a head with %d headers came through", lines)
		}

		c.resetHeaderCount(false) // as when net/http is active
		body, _ := io.ReadAll(r.Body)
		if r.ContentLength >= 0 && !strings.Contains(text, string(body)) {
			t.Errorf("the body has changed: %q", body)
		}
	})
}
