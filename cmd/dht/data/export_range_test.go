package data

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestExportSendsItsRangeToTheNode(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		fmt.Fprintf(w, `{"key":"%s %s %s"}`+"\n", query.Get("after"), query.Get("before"), query.Get("reverse"))
	}))
	defer node.Close()

	got := dht.At(node.Listener.Addr().String()).Run(t, "", "export", "--after", "%61", "--before", "%7A", "--reverse", "--encoded")
	got.Expect(t, "export", cli.ExitOK, `{"key":"a z true"}`+"\n")
}
