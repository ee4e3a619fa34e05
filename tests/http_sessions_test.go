package tests

import (
	"testing"

	"pipelinedht/tests/harness"
)

// A session is a value with a TTL. One request renews it and reads it. A value without a TTL stays.
func TestSessionTTLIsRenewedOrRemoved(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3)
	const representation = "return=representation"
	for _, key := range []string{"ends", "stays"} {
		_, err := nodes[0].Do("PUT", "/db/"+key, []byte("anna"), "DHT-TTL", "2s")
		must(t, err)
	}
	resp, err := nodes[1].Do("PATCH", "/db/stays", nil, "DHT-TTL", "none", "Prefer", representation)
	must(t, err)
	if ttl := resp.Header.Get("DHT-TTL"); resp.Body != "anna" || ttl != "" {
		t.Errorf("without a TTL: got %q with DHT-TTL %q, want anna without", resp.Body, ttl)
	}
	resp, err = nodes[2].Do("GET", "/db/ends", nil, "If-None-Match", "*", "Prefer", "wait=30") // returns when the key has expired
	must(t, err)
	if resp.Header.Get("DHT-Found") != "false" {
		t.Errorf("a value with a TTL of 2 s is there after 30 s: %q", resp.Body)
	}
	resp, err = nodes[2].Do("PATCH", "/db/stays", nil, "DHT-TTL", "1h", "Prefer", representation)
	must(t, err)
	if ttl := resp.Header.Get("DHT-TTL"); resp.Body != "anna" || ttl != "3600" {
		t.Errorf("renewed: got %q with DHT-TTL %q, want anna with 3600", resp.Body, ttl)
	}
}
