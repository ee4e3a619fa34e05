package keys

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestListAndCountByPrefixAsTextAndJSON(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for key, value := range map[string]string{"a/1": "one\n", "a/2": "", "b": "%"} {
		n.Run(t, "", "put", key, value).Expect(t, "put", cli.ExitOK, "")
	}
	n.Run(t, "", "get", "-r", "a/").Expect(t, "get -r", cli.ExitOK, "a/1\tone%0A\na/2\t\n")
	n.Run(t, "", "get", "-r", "", "--encoded").Expect(t, "get -r of all", cli.ExitOK, "a/1\tone%0A\na/2\t\nb\t%25\n")
	n.Run(t, "", "get", "-r", "nobody").Expect(t, "get -r of nothing", cli.ExitOK, "")
	n.Run(t, "", "keys", "--reverse", "--limit", "2").Expect(t, "the last keys", cli.ExitOK, "b\na/2\n")
	n.Run(t, "", "get", "-r", "", "--after", "%61/1", "--before", "%62", "--encoded").Expect(t, "a range", cli.ExitOK, "a/2\t\n")
	n.Run(t, "", "keys", "--start", "%61/2", "--before", "b", "--encoded").Expect(t, "a half-open range", cli.ExitOK, "a/2\n")
	n.Run(t, "", "get", "-r", "a/", "--start", "a/2").Expect(t, "values from a start", cli.ExitOK, "a/2\t\n")
	n.Run(t, "", "keys", "--after", "b", "--before", "a").Expect(t, "bounds that cross", cli.ExitOK, "")
	n.Run(t, "", "keys", "--local", "--reverse").Expect(t, "a range of local keys", cli.ExitUsage, "")
	n.Run(t, "", "get", "b", "--after", "a").Expect(t, "a range without a prefix", cli.ExitUsage, "")
	n.Run(t, "", "count").Expect(t, "count", cli.ExitOK, "3\n")
	n.Run(t, "", "count", "%61/", "--encoded").Expect(t, "count of a prefix", cli.ExitOK, "2\n")
	n.Run(t, "", "count", "nobody").Expect(t, "count of nothing", cli.ExitOK, "0\n")
	n.Run(t, "", "keys", "%62", "--encoded").Expect(t, "keys", cli.ExitOK, "b\n")
	n.Run(t, "", "keys", "--local", "-o", "json", "--timeout", "9s").Expect(t, "keys --local", cli.ExitOK, n.Run(t, "", "keys", "--local", "-o", "json").Stdout)
	for line, want := range map[string]string{
		"get a/1 -o json":    `{"key":"a/1","value":"one\n","etag":"`,
		"get -r a/1 -o json": `{"key":"a/1","value":"one\n","etag":"`,
		"keys b -o json":     `{"key":"b","etag":"`,
	} {
		got := n.Run(t, "", clitest.SplitArgs(line)...)
		if got.Status != cli.ExitOK || !strings.HasPrefix(got.Stdout, want) || !json.Valid([]byte(got.Stdout)) {
			t.Errorf("dht %s: got %+v, want %s...", line, got, want)
		}
	}
}

func TestLimitIsSentToTheNode(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/x-ndjson")
		fmt.Fprintf(w, `{"key":"limit=%s"}`+"\n", r.URL.Query().Get("limit"))
	}))
	defer node.Close()

	n := dht.At(node.Listener.Addr().String())
	n.Run(t, "", "keys", "--limit", "20").Expect(t, "keys", cli.ExitOK, "limit=20\n")
	n.Run(t, "", "get", "--prefix", "l", "--limit", "20").Expect(t, "get", cli.ExitOK, "limit=20\n")
}
