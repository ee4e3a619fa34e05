package keys

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

func TestDelRecursiveNeedsConfirmation(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.Run(t, "v", "put", key).Expect(t, "put", cli.ExitOK, "")
	}
	if got := n.Run(t, "yes\n", "del", "-r", "a/"); got.Status != cli.ExitError || !strings.Contains(got.Stderr, "add --yes") {
		t.Errorf("del -r without a terminal: got %+v", got)
	}
	if got := n.RunOnTerminal(t, "no\n", "del", "-r", "a/"); got.Status != cli.ExitError || !strings.Contains(got.Stdout, `Delete 2 keys with the prefix "a/"?`) {
		t.Errorf("del -r, and no: got %+v", got)
	}
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "a/1\na/2\nb\n")
	if got := n.RunOnTerminal(t, "yes\n", "del", "-r", "a/"); got.Status != cli.ExitOK || !strings.Contains(got.Stderr, "2 keys deleted") {
		t.Errorf("del -r, and yes: got %+v", got)
	}
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "b\n")
	n.Run(t, "", "del", "-r", "a/", "--strict", "--yes").Expect(t, "del -r of nothing", cli.ExitNotFound, "")
	got := n.Run(t, "", "del", "--all", "--yes")
	if got != (clitest.Result{Status: cli.ExitOK, Stderr: "dht: 1 key deleted\n"}) {
		t.Errorf("del --all in a script: got %+v, want the number on standard error", got)
	}
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "")
}

func TestDelReportsDeletedCountOnError(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "a", "v").Expect(t, "put", cli.ExitOK, "")
	got := n.Run(t, "", "del", "a", "b", "--if-present")
	if got.Status != cli.ExitConditionFailed || !strings.Contains(got.Stderr, `1 key was deleted before this error: stopped at "b"`) {
		t.Errorf("got %+v", got)
	}
}

func TestDelPrefixReportsPartialOutcome(t *testing.T) {
	for _, c := range []struct {
		name, results string
		listingBreaks bool
		status        int
		says          string
	}{
		{"an unknown outcome", `{"status":200}` + "\n" + `{"status":504}`, false, cli.ExitUnknownOutcome, "1 key deleted, 0 failed, 1 with an unknown outcome"},
		{"a refusal", `{"status":200}` + "\n" + `{"status":503}`, false, cli.ExitError, "1 key deleted, 1 failed"},
		{"a listing that breaks off", `{"status":200}` + "\n" + `{"status":200}`, true, cli.ExitError, "2 keys were deleted before this error: no page"},
		{"both", `{"status":200}` + "\n" + `{"status":504}`, true, cli.ExitUnknownOutcome, "no page"},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodDelete: // like a node of 0.31.0
				w.WriteHeader(http.StatusMethodNotAllowed)
			case r.Method == http.MethodPost:
				fmt.Fprintln(w, c.results)
			case r.URL.Query().Has("after"):
				http.Error(w, "no page", http.StatusInternalServerError)
			default:
				if c.listingBreaks {
					w.Header().Set("Link", `</db?after=a2>; rel="next"`)
				}
				fmt.Fprint(w, "a1\r\na2\r\n")
			}
		}))
		defer node.Close()

		if got := dht.Run(t, "", nil, "del", "-r", "a", "--yes", "--addr", node.URL); got.Status != c.status || !strings.Contains(got.Stderr, c.says) {
			t.Errorf("%s: got %+v, want status %d and %q", c.name, got, c.status, c.says)
		}
	}
}

func TestDelPrefixWithLiteralStarCanBeRepeated(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "certs/*.example.com/key", "v").Expect(t, "put", cli.ExitOK, "")
	for _, says := range []string{"1 key deleted", "nothing to delete"} {
		got := n.Run(t, "", "del", "--prefix", "certs/*.example.com/", "--yes")
		if got.Status != cli.ExitOK || !strings.Contains(got.Stderr, says) || strings.Contains(got.Stderr, "filter") {
			t.Errorf("got %+v, want success and %q", got, says)
		}
	}

	got := n.Run(t, "", "del", "--prefix", "certs/*", "--yes")
	if got.Status != cli.ExitError || !strings.Contains(got.Stderr, "dht del --prefix certs/") {
		t.Errorf("with a final star: got %+v, want an error that offers the prefix", got)
	}
}

func TestDelPrefixAdviceAfterUnknownOutcomeFinishesTheDelete(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "a/1", "v").Expect(t, "put", cli.ExitOK, "")
	var steps atomic.Int32
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	forward.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Query().Get("cursor") != "" && steps.Add(1) == 1 {
			resp.StatusCode = http.StatusBadRequest // the client does not retry that
		}
		return nil
	}
	proxy := httptest.NewServer(forward)
	defer proxy.Close()

	got := dht.At(proxy.URL).Run(t, "", "del", "--prefix", "a/", "--yes")
	if got.Status != cli.ExitUnknownOutcome || !strings.Contains(got.Stderr, "run this again") {
		t.Errorf("got %+v, want an unknown outcome, and the advice to repeat the command", got)
	}
	n.Run(t, "", "del", "a/1")
	if got := dht.At(proxy.URL).Run(t, "", "del", "--prefix", "a/"); got.Status != cli.ExitOK || steps.Load() < 2 {
		t.Errorf("the rerun got %+v after %d steps in all, want it to send a step", got, steps.Load())
	}
}

func TestDelPrefixFinishesAfterLostResponse(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "a/1", "v").Expect(t, "put", cli.ExitOK, "")
	var hasLost atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	forward.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Query().Get("cursor") != "" && !hasLost.Swap(true) {
			panic(http.ErrAbortHandler)
		}
		return nil
	}
	proxy := httptest.NewServer(forward)
	defer proxy.Close()

	got := dht.At(proxy.URL).Run(t, "", "del", "--prefix", "a/", "--yes", "--strict")
	if got.Status != cli.ExitOK || !hasLost.Load() || strings.Contains(got.Stderr, "no key") {
		t.Errorf("got %+v, want success, and no claim that there was no key", got)
	}
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "")
}

func TestDelPrefixQualifiesCountOnlyIfResponseMayBeLost(t *testing.T) {
	const lost = 0
	for _, c := range []struct {
		name     string
		statuses []int // of the requests after the first; the node then deletes 2 keys
		isAsked  bool  // the user confirms the delete of 9 keys
		want     string
	}{
		{"no failure", []int{200}, false, "dht: 4 keys deleted\n"},
		{"a refusal", []int{200, 503}, false, "dht: 4 keys deleted\n"},
		{"a lost response", []int{200, lost}, false, "dht: the keys are gone: at least 4 keys deleted\n"},
		{"a timeout", []int{504, 200}, false, "dht: the keys are gone: at least 4 keys deleted\n"},
		{"an unknown outcome", []int{200, 400}, false, "dht: at least 2 keys were deleted before this error"},
		{"a loss between nodes", []int{200}, true, "dht: the keys are gone: at least 4 keys deleted\n"},
	} {
		var steps atomic.Int32
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "0123456789abcdef")
			switch {
			case r.URL.Query().Has("count"):
				fmt.Fprintln(w, 9)
				return
			case r.Method != http.MethodDelete:
				fmt.Fprint(w, "a1\r\n")
				return
			case r.URL.Query().Get("cursor") == "":
				fmt.Fprint(w, `{"deleted":0,"cursor":"c"}`)
				return
			}

			switch step := int(steps.Add(1)) - 1; {
			case step >= len(c.statuses):
				fmt.Fprint(w, `{"deleted":2}`)
			case c.statuses[step] == lost:
				panic(http.ErrAbortHandler)
			default:
				w.Header().Set("Retry-After", "0") // makes a 503 the node's own
				w.WriteHeader(c.statuses[step])
				fmt.Fprint(w, `{"deleted":2,"cursor":"c"}`)
			}
		}))
		defer node.Close()

		got := dht.At(node.URL).RunOnTerminal(t, "yes\n", "del", "--prefix", "a", fmt.Sprint("--yes=", !c.isAsked))
		if !strings.Contains(got.Stderr, c.want) {
			t.Errorf("after %s: got %+v, want %q", c.name, got, c.want)
		}
	}
}

// sendDeleteRequest sends one request of a delete of the prefix a/, and returns the next cursor.
func sendDeleteRequest(t *testing.T, address, cursor string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, "http://"+address+"/db?prefix=a/&cursor="+cursor, nil)
	harness.Must(t, err)
	resp, err := http.DefaultClient.Do(req)
	harness.Must(t, err)
	defer resp.Body.Close()

	var progress struct{ Cursor string }
	if err := json.NewDecoder(resp.Body).Decode(&progress); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("got %s, %v, want 200 and the progress", resp.Status, err)
	}
	return progress.Cursor
}

func TestDelPrefixThatCountsNoKeyStopsLateRequestOfEarlierCall(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "other", "v").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "del", "--prefix", "other", "--yes") // from now on, the primaries accept new cursors
	late := sendDeleteRequest(t, n.Address, "")

	n.Run(t, "", "del", "--prefix", "a/").Expect(t, "del", cli.ExitOK, "")
	n.Run(t, "", "put", "a/1", "v").Expect(t, "put", cli.ExitOK, "")
	sendDeleteRequest(t, n.Address, late)
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "a/1\n")
}

func TestDelPrefixDeletesNoKeyWithoutConfirmation(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete { // the command has counted no keys
			n.Run(t, "", "put", "a/1", "v").Expect(t, "put", cli.ExitOK, "")
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	dht.At(proxy.URL).Run(t, "", "del", "--prefix", "a/").Expect(t, "del", cli.ExitOK, "")
	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "a/1\n")
}
