package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDelRecursiveNeedsConfirmation(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, key := range []string{"a/1", "a/2", "b"} {
		n.run(t, "v", "put", key).expect(t, "put", exitOK, "")
	}
	if got := n.run(t, "yes\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stderr, "add --yes") {
		t.Errorf("del -r without a terminal: got %+v", got)
	}
	if got := n.runOnTerminal(t, "no\n", "del", "-r", "a/"); got.status != exitError || !strings.Contains(got.stdout, `Delete 2 keys with the prefix "a/"?`) {
		t.Errorf("del -r, and no: got %+v", got)
	}
	n.run(t, "", "keys").expect(t, "keys", exitOK, "a/1\na/2\nb\n")
	if got := n.runOnTerminal(t, "yes\n", "del", "-r", "a/"); got.status != exitOK || !strings.Contains(got.stderr, "2 keys deleted") {
		t.Errorf("del -r, and yes: got %+v", got)
	}
	n.run(t, "", "keys").expect(t, "keys", exitOK, "b\n")
	n.run(t, "", "del", "-r", "a/", "--strict", "--yes").expect(t, "del -r of nothing", exitNotFound, "")
	n.run(t, "", "del", "--all", "--yes").expect(t, "del --all", exitOK, "")
	n.run(t, "", "keys").expect(t, "keys", exitOK, "")
}

func TestDelNamesWhatItDeletedBeforeAnError(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "a", "v").expect(t, "put", exitOK, "")
	got := n.run(t, "", "del", "a", "b", "--if-present")
	if got.status != exitConditionFailed || !strings.Contains(got.stderr, `1 key was deleted, but then: stopped at "b"`) {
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
		{"an unknown outcome", `{"status":200}` + "\n" + `{"status":504}`, false, exitUnknownOutcome, "1 key deleted, 1 failed"},
		{"a refusal", `{"status":200}` + "\n" + `{"status":503}`, false, exitError, "1 key deleted, 1 failed"},
		{"a listing that breaks off", `{"status":200}` + "\n" + `{"status":200}`, true, exitError, "2 keys were deleted, but then: no page"},
		{"both", `{"status":200}` + "\n" + `{"status":504}`, true, exitUnknownOutcome, "no page"},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodPost:
				fmt.Fprintln(w, c.results)
			case r.URL.Query().Has("after"):
				http.Error(w, "no page", http.StatusInternalServerError)
			default:
				if c.listingBreaks {
					w.Header().Set("Link", `</db?after=a2>; rel="next"`)
				}
				fmt.Fprintln(w, `{"key":"a1"}`+"\n"+`{"key":"a2"}`)
			}
		}))
		defer node.Close()
		if got := runCLI(t, "", nil, "del", "-r", "a", "--yes", "--addr", node.URL); got.status != c.status || !strings.Contains(got.stderr, c.says) {
			t.Errorf("%s: got %+v, want status %d and %q", c.name, got, c.status, c.says)
		}
	}
}
