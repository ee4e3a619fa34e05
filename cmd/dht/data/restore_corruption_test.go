package data

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/record"
)

// nodeWithUnreadableKey returns a fake node that fails each line that has to read the key "bad". problem has the JSON
// members that describe the failure.
func nodeWithUnreadableKey(t *testing.T, problem string) *clitest.Node {
	var failures atomic.Int64
	execute := func(o record.Operation) string {
		isBlind := o.Op == "put" && o.IfMatch == "" && o.IfNoneMatch == ""
		if isBlind && o.Key != "bad" {
			t.Errorf("the put of %s has lost its condition", o.Key)
		}
		if isBlind || o.Key != "bad" {
			return `{"status":200}`
		}

		if failures.Add(1) > 2 {
			t.Error("the restore keeps reading the damaged key")
			return `{"status":400}`
		}
		return `{"status":503,"key":"bad",` + problem + `}`
	}

	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/ring" {
			fmt.Fprint(w, `{"settings":{"partitions":1}}`)
		}
		if r.URL.Path == "/dht/clock" {
			fmt.Fprint(w, `{"microseconds":1}`)
		}

		body, _ := io.ReadAll(r.Body)
		for line := range bytes.Lines(body) {
			o, _ := record.ParseOperation(line)
			fmt.Fprintln(w, execute(o))
		}
	}))
	t.Cleanup(node.Close)
	return dht.At(node.URL)
}

func TestRestoreContinuesAfterUnreadableKey(t *testing.T) {
	t.Parallel()
	n, dir := dht.StartNode(t, nil, "--partitions", "1"), t.TempDir()
	runAll(t, n, "put bad v", "put good v", "backup "+dir)

	const problem = `"subcode":"replica_corrupt","detail":"damaged"`
	expectMessages(t, nodeWithUnreadableKey(t, problem).Run(t, "", "restore", "--overwrite", dir), cli.ExitOK, "2 keys are now")
	expectMessages(t, nodeWithUnreadableKey(t, problem).Run(t, "", "restore", dir), cli.ExitError, "1 key is now", "damaged")
}
