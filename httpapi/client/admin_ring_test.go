package client_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"pipelinedht/httpapi/client"
)

func TestClientFetchesPartitionMapKeyLocationAndStatus(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) {
		fmt.Fprint(w, `{"cluster":"c1","version":7,"settings":{"partitions":2,"replicas":3},"peers":[{"id":"1","name":"peer1","state":"active"}],
			"table":[{"primary":"1","in_sync":["1"],"target":["1"]},{"primary":"1","in_sync":["1"],"target":["1","2"]}]}`)
	}))
	ring, err := c.Ring(t.Context())
	if err != nil || ring.Version != 7 || ring.Peers[0].Name != "peer1" || ring.Table[1].Target[1] != "2" {
		t.Errorf("ring: got %+v, %v", ring, err)
	}
	c = fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `{"partition":5,"primary":{"name":"peer1"}}`) }))
	place, err := c.Place(t.Context(), "a/b+c")
	if err != nil || place.Partition != 5 || place.Primary.Name != "peer1" || got.uri != "/dht/ring?key=a%2Fb%2Bc" {
		t.Errorf("place: got %+v, %v by %s", place, err, got.uri)
	}
	status, err := c.Status(t.Context())
	if err != nil || !json.Valid(status) || got.uri != "/dht/status" {
		t.Errorf("status: got %s, %v by %s", status, err, got.uri)
	}
	for _, text := range []string{"<html>", "null"} {
		c = fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, text) }))
		if ring, err := c.Ring(t.Context()); ring != nil || !errors.Is(err, client.ErrNotDone) {
			t.Errorf("a ring that is %s: got %v, %v, want an error", text, ring, err)
		}
	}
}
