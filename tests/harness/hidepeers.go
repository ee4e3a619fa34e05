package harness

import (
	"bytes"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
)

// HidePeers starts a reverse proxy for address that removes the peers from /dht/ring, so that clients cannot
// discover the nodes and bypass it.
func HidePeers(address string) (front string, stop func()) {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address})
	proxy.ErrorLog = log.New(io.Discard, "", 0) // tests truncate responses on purpose
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Path != "/dht/ring" {
			return nil
		}
		defer resp.Body.Close()
		ring, err := io.ReadAll(resp.Body)
		resp.Body = io.NopCloser(bytes.NewReader(bytes.ReplaceAll(ring, []byte(`"peers"`), []byte(`"other"`))))
		return err
	}
	server := httptest.NewServer(proxy)
	return server.Listener.Addr().String(), server.Close
}
