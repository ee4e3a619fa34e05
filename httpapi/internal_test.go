package httpapi

import (
	"bufio"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/mux"
)

// BadEscape is the answer of a fast path to a '%' that stands for no byte.
const BadEscape = badEscape

// Routes returns all paths that the server answers.
func (s *Server) Routes() []string {
	all := []string{keyRoute}
	_ = s.router.Walk(func(route *mux.Route, _ *mux.Router, _ []*mux.Route) error {
		path, err := route.GetPathTemplate()
		all = append(all, path)
		return err
	})
	return all
}

// FastPath answers the requests on a connection by a fast path. It returns the rest for net/http, and whether
// the server counts this rest as a request under way.
func (s *Server) FastPath(nc net.Conn) (rest []byte, underWay bool) {
	c := &clientConn{Conn: nc, server: s, secured: new(tls.ConnectionState)}
	rest, _ = serveFast(c)
	return rest, c.is(http.StateActive)
}

func TestStrangersDoNotKeepAPanicOutOfTheLog(t *testing.T) {
	var text strings.Builder
	log := newErrorLog(slog.New(slog.NewTextHandler(&text, nil)))
	for range 3 {
		log.Print("http: TLS handshake error from 192.0.2.1:1: EOF")
	}
	log.Print("http: panic serving 192.0.2.1:1: a fault\ngoroutine 1 [running]:")
	if n := strings.Count(text.String(), "\n"); n != 2 || !strings.Contains(text.String(), "goroutine 1") {
		t.Errorf("want a line about TLS and one about the panic, got:\n%s", text.String())
	}
}

// pieces is a connection that brings a text a few bytes at a time.
type pieces struct {
	net.Conn
	text []byte
	size int
}

func (p *pieces) Read(b []byte) (int, error) {
	if len(p.text) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.text[:min(len(p.text), p.size)])
	p.text = p.text[n:]
	return n, nil
}

// Whatever comes, net/http gets it byte by byte as it was sent, or no head with more lines than the limit.
func FuzzHeads(f *testing.F) {
	many := strings.Repeat("a:b\n", 300)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n\r\n", 10)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n"+many+"\r\n", 7)
	f.Add("\r\nGET / HTTP/1.1\nHost: x\n\r\r\n \n"+many+"\n", 4096)
	f.Add("PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1200\r\n\r\n"+many, 50)
	f.Add("GET / HTTP/1.1\r\nHost: x\r\n"+strings.Repeat("a: b\r\n \r\n\t\r\n", 200)+"\r\n", 1)
	f.Fuzz(func(t *testing.T, text string, size int) {
		c := &clientConn{Conn: &pieces{text: []byte(text), size: max(size, 1)}, hungUp: func() {}}
		c.begin(true)
		in := bufio.NewReader(io.LimitReader(c, maxHeader))
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		lines := 0
		for _, values := range r.Header {
			lines += len(values)
		}
		if lines > maxHeadLines {
			t.Fatalf("a head with %d headers came through", lines)
		}
		c.begin(false) // as when net/http is active
		body, _ := io.ReadAll(r.Body)
		if r.ContentLength >= 0 && !strings.Contains(text, string(body)) {
			t.Errorf("the body has changed: %q", body)
		}
	})
}

func TestDatesAreWrittenAsPackageTimeWritesThem(t *testing.T) {
	east := time.FixedZone("east", 5*3600)
	// The step is no round number, so that each digit takes each value. The years reach from -50 to 10,050.
	const step = 9_876_543 // seconds
	for second := int64(-2020 * 365 * 86400); second < 8090*365*86400; second += step {
		at := time.Unix(second, 0).In(east)
		if got, want := string(appendDate([]byte("x"), at)), "x"+at.UTC().Format(http.TimeFormat); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}
