package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// volatileFields are the parts of a result that differ from run to run, or are prose.
var volatileFields = regexp.MustCompile(`,"(etag|modified|detail)":"(\\.|[^"])*"`)

func (r cliResult) withoutVolatileFields() cliResult {
	r.stdout = volatileFields.ReplaceAllString(r.stdout, "")
	return r
}

func TestAtomicChangesAllOrNothing(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "anna", "50").expect(t, "put", exitOK, "")
	version := strings.TrimSpace(n.run(t, "", "put", "--print-version", "lock", "me").stderr)
	transfer := "\uFEFF" + `{"op":"check","key":"lock","if-match":"` + version + `"}` + "\r\n\r\n" + `
{"op":"add","key":"anna","by":-30,"min":0}
{"op":"add","key":"bert","by":30}`
	file := filepath.Join(t.TempDir(), "transfer")
	if err := os.WriteFile(file, []byte(transfer), 0o600); err != nil {
		t.Fatal(err)
	}
	n.run(t, "", "atomic", file).withoutVolatileFields().expect(t, "a transfer", exitOK, `{"status":200,"key":"lock"}
{"status":200,"key":"anna","value":"20"}
{"status":200,"key":"bert","value":"30"}
`)

	got := n.run(t, transfer, "atomic")
	got.withoutVolatileFields().expect(t, "an overdraft", exitConditionFailed, `{"status":424,"line":1,"key":"lock"}
{"status":412,"line":4,"key":"anna","value":"20"}
{"status":424,"line":5,"key":"bert"}
`)
	if !strings.Contains(got.stderr, `line 4, key "anna"`) {
		t.Errorf("an overdraft: got %q, want its line in the file", got.stderr)
	}

	const rest = `{"op":"get","key":"anna"}
{"op":"get","key":"bert"}
{"op":"get","key":"cleo"}
{"op":"delete","key":"lock"}
{"key":"log","value64":"/wA=","if-none-match":"*"}`
	n.run(t, rest, "atomic", "-").withoutVolatileFields().expect(t, "the other operations", exitOK, `{"status":200,"key":"anna","value":"20"}
{"status":200,"key":"bert","value":"30"}
{"status":200,"found":false,"key":"cleo"}
{"status":200,"key":"lock"}
{"status":200,"key":"log"}
`)
	n.run(t, "", "get", "log").expect(t, "get", exitOK, "\xff\x00")
	if got := n.run(t, transfer, "atomic"); got.status != exitConditionFailed || !strings.Contains(got.stderr, `line 1, key "lock"`) {
		t.Errorf("a lost lock: got %+v", got)
	}
}

func TestAtomicRejectsBadInput(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "word", "two").expect(t, "put", exitOK, "")
	const first = `{"key":"a","value":"1"}` + "\n\n"
	tooMany := first
	for i := range 128 {
		tooMany += `{"op":"get","key":"` + strings.Repeat("k", i+1) + `"}` + "\n"
	}
	for text, want := range map[string]string{
		"\n":              "the transaction is empty",
		first + "put b 1": "line 3: the line is not a record",
		first + `{"key":"b","value":"1","if-match":""}`:        "line 3: the condition is empty",
		first + `{"key":"b","value":"1","If-None-Match":null}`: "line 3: the condition is empty",
		first + `{"key":"b","value":"1","if_match":"7"}`:       `line 3: unknown field "if_match"`,
		first + `{"prefix":"b","op":"delete"}`:                 `line 3: the line has no "key"`,
		first + `{"event":"synced"}`:                           `line 3: the line has no "key"`,
		first + `{"key":"b"}`:                                  `line 3: the line has no "value"`,
		first + `{"op":"check","key":"b"}`:                     "line 3: a check needs a condition",
		first + `{"op":"get","key":"a"}`:                       `line 3: the key "a" occurs twice`,
		first + `{"op":"add","key":"word","by":1}`:             `line 3, key "word"`,
		tooMany: "line 130: a transaction has at most 128",
		first + strings.Repeat(" ", maxTransactionBytes): "at most 1 MiB",
	} {
		if got := n.run(t, text, "atomic"); got.status != exitError || !strings.Contains(got.stderr, want) {
			t.Errorf("%.100q: got %+v, want %q", text, got, want)
		}
	}
	n.run(t, "", "keys").expect(t, "keys", exitOK, "word\n")
}

// After status 1 without a word about the commit, a script would run the transaction again.
func TestAtomicNamesCommitThatItCannotPrint(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	reader, closed := io.Pipe()
	reader.Close()
	var stderr strings.Builder
	p := &program{
		stdin: strings.NewReader(`{"key":"k","value":"v"}`), stdout: closed, stderr: &stderr, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address}),
	}
	if status := p.run(t.Context(), []string{"atomic"}); status != exitError || !strings.Contains(stderr.String(), "has taken effect") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
}
