package keys

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/tests/harness"
)

// Released commands strip or renumber the start of these messages, so a node must keep their wording. Other tests compare
// the constants, which would change on both sides at once.
func TestNodeKeepsTextsThatCommandsMatch(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "a", "v").Expect(t, "put, which waits until the node is ready", cli.ExitOK, "")

	const first = `{"op":"get","key":"a"}` + "\n"
	for _, c := range []struct{ path, body, want string }{
		{"/dht/forget", "peer1", `^conflict: `},
		{"/dht/forget", "nobody", `^unknown peer: `},
		{"/db?atomic", first + `{"key":"b"}`, `^line 2\b`},
		{"/db?atomic", first + first, `^line 2\b`},
	} {
		response, err := http.Post("http://"+n.Address+c.path, "application/x-ndjson", strings.NewReader(c.body))
		harness.Must(t, err)
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || !regexp.MustCompile(c.want).Match(text) {
			t.Errorf("POST %s with %q: got %q and the error %v, want %s", c.path, c.body, text, err, c.want)
		}
	}
}
