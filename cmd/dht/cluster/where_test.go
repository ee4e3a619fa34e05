package cluster

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestWhereShowsZones(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"partition":7,"primary":{"id":"1","name":"p","address":"h:1","zone":"a"},
			"in_sync":[{"id":"1","name":"p","zone":"a"},{"id":"2","name":"q","zone":"b"},{"id":"3","name":"r"}]}`)
	}))
	defer peer.Close()
	dht.Run(t, "", nil, "where", "k", "--addr", peer.Listener.Addr().String()).Expect(t, "dht where", cli.ExitOK,
		"partition 7: primary p (a, h:1), followers q (b) r\n")
}

func TestWhereShowsDownPrimary(t *testing.T) {
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"partition":7,"primary":{"id":"1","name":"p","address":"h:1","state":"down"},"in_sync":[{"id":"1"}]}`)
	}))
	defer peer.Close()
	dht.Run(t, "", nil, "where", "k", "--addr", peer.Listener.Addr().String()).Expect(t, "dht where", cli.ExitOK,
		"partition 7: primary p (h:1), followers none; p is down\n")
}
