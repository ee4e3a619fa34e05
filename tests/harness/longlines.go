package harness

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
)

// WriteLongLine writes start and then 1 GiB without a newline, or less if the reader closes early.
func WriteLongLine(w io.Writer, start string) {
	chunk := []byte(strings.Repeat("A", 1<<20))
	_, err := io.WriteString(w, start)
	for i := 0; i < 1024 && err == nil; i++ {
		_, err = w.Write(chunk)
	}
}

// ServeLongLines starts a fake node that responds to every request for keys with a 1 GiB line, and returns its address.
func ServeLongLines(t T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("DHT-Served-By", "peer1")
		if r.URL.Path == "/dht/ring" {
			_, _ = io.WriteString(w, `{"cluster":"c1","level":14,"settings":{"partitions":1}}`)
			return
		}
		WriteLongLine(w, `{"key":"`)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}
