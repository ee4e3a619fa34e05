package keys

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/importfile"
)

// volatileFields are the parts of a result that differ from run to run, or are prose.
var volatileFields = regexp.MustCompile(`,"(etag|modified|detail)":"(\\.|[^"])*"`)

func withoutVolatileFields(r clitest.Result) clitest.Result {
	r.Stdout = volatileFields.ReplaceAllString(r.Stdout, "")
	return r
}

func TestAtomicChangesAllOrNothing(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "anna", "50").Expect(t, "put", cli.ExitOK, "")
	version := strings.TrimSpace(n.Run(t, "", "put", "--print-version", "lock", "me").Stderr)
	transfer := "\uFEFF" + `{"op":"check","key":"lock","if-match":"` + version + `"}` + "\r\n\r\n" + `
{"op":"add","key":"anna","by":-30,"min":0}
{"op":"add","key":"bert","by":30}`
	file := filepath.Join(t.TempDir(), "transfer")
	if err := os.WriteFile(file, []byte(transfer), 0o600); err != nil {
		t.Fatal(err)
	}
	withoutVolatileFields(n.Run(t, "", "atomic", file)).Expect(t, "a transfer", cli.ExitOK, `{"status":200,"key":"lock"}
{"status":200,"key":"anna","value":"20"}
{"status":200,"key":"bert","value":"30"}
`)

	got := n.Run(t, transfer, "atomic")
	withoutVolatileFields(got).Expect(t, "an overdraft", cli.ExitConditionFailed, `{"status":424,"line":1,"code":"skipped","key":"lock"}
{"status":412,"line":4,"code":"out_of_bounds","key":"anna","value":"20"}
{"status":424,"line":5,"code":"skipped","key":"bert"}
`)
	if !strings.Contains(got.Stderr, `line 4, key "anna"`) {
		t.Errorf("an overdraft: got %q, want its line in the file", got.Stderr)
	}

	const rest = `{"op":"get","key":"anna"}
{"op":"get","key":"bert"}
{"op":"get","key":"cleo"}
{"op":"delete","key":"lock"}
{"key":"log","value64":"/wA=","if-none-match":"*"}`
	withoutVolatileFields(n.Run(t, rest, "atomic", "-")).Expect(t, "the other operations", cli.ExitOK, `{"status":200,"key":"anna","value":"20"}
{"status":200,"key":"bert","value":"30"}
{"status":200,"found":false,"key":"cleo"}
{"status":200,"key":"lock"}
{"status":200,"key":"log"}
`)
	n.Run(t, "", "get", "log").Expect(t, "get", cli.ExitOK, "\xff\x00")
	if got := n.Run(t, transfer, "atomic"); got.Status != cli.ExitConditionFailed || !strings.Contains(got.Stderr, `line 1, key "lock"`) {
		t.Errorf("a lost lock: got %+v", got)
	}
}

func TestAtomicRejectsBadInput(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "word", "two").Expect(t, "put", cli.ExitOK, "")
	const first = `{"key":"a","value":"1"}` + "\n\n"
	tooMany := first
	for i := range 128 {
		tooMany += `{"op":"get","key":"` + strings.Repeat("k", i+1) + `"}` + "\n"
	}

	for text, want := range map[string]string{
		"\n":              "the transaction is empty",
		first + "put b 1": "line 3: the line is not a record",
		first + `{"key":"b","value":"1","if-match":""}`:        "line 3: the condition is empty: give a version or *;",
		first + `{"key":"b","value":"1","If-None-Match":null}`: "line 3: the condition is empty",
		first + `{"key":"b","value":"1","if_match":"7"}`:       `line 3: unknown field "if_match"`,
		first + `{"key":"b","value":"1","ttl":""}`:             "line 3: the ttl is empty",
		first + `{"prefix":"b","op":"delete"}`:                 `line 3: the line has no "key"`,
		first + `{"event":"synced"}`:                           `line 3: the line has no "key"`,
		first + `{"key":"b"}`:                                  `line 3: the line has no "value"`,
		first + `{"op":"check","key":"b"}`:                     "line 3: a check needs a condition",
		first + `{"op":"get","key":"a"}`:                       `line 3: the key "a" occurs twice`,
		first + `{"op":"add","key":"word","by":1}`:             `line 3, key "word"`,
		"id,name\n1,Ada":                                       "line 1: ",
		`[{"key":"a","value":"1"},`:                            "nothing was changed",
		tooMany:                                                "line 130: a transaction may have at most 128",
		first + strings.Repeat(" ", maxTransactionBytes):       "at most 1 MiB",
	} {
		if got := n.Run(t, text, "atomic"); got.Status != cli.ExitError || !strings.Contains(got.Stderr, want) || strings.Contains(got.Stderr, "import") {
			t.Errorf("%.100q: got %+v, want %q", text, got, want)
		}
	}

	n.Run(t, "", "keys").Expect(t, "keys", cli.ExitOK, "word\n")
}

// The error must say that the transaction committed, or the caller would repeat it after exit status 1.
func TestAtomicReportsCommitInErrorWhenStdoutFails(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	reader, closed := io.Pipe()
	reader.Close()
	var stderr strings.Builder
	p := &cli.Program{
		Commands: dht, Stdin: strings.NewReader(`{"key":"k","value":"v"}`), Stdout: closed, Stderr: &stderr, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + n.Address}),
	}
	if status := p.Run(t.Context(), []string{"atomic"}); status != cli.ExitError || !strings.Contains(stderr.String(), "has taken effect") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
}

func TestTransactionLineWithOnlyAnETagIsRejected(t *testing.T) {
	for line, rejected := range map[string]bool{
		`{"key":"k","value":"v","etag":"\"7\""}`:                true,
		`{"op":"delete","key":"k","etag":""}`:                   true,
		`{"key":"k","value":"v","etag":"\"7\"","if-match":"7"}`: false,
		`{"op":"get","key":"k","etag":"\"7\""}`:                 false,
	} {
		err := importfile.EachRecord([]byte(line), t.Errorf, new(transaction).add)
		if (err != nil) != rejected || (rejected && !strings.Contains(err.Error(), "if-match")) {
			t.Errorf("%s: got %v", line, err)
		}
	}
}

func TestAtomicAcceptsSameRecordsAsImport(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	const transfer = `[
  {"op": "add", "key": "bert", "by": 500},
  {"key": "log", "ttl": "1h",
   "value": {"sum": 500}},
  {"op": "add", "key": "anna", "by": -500, "min": 0}
]`
	got := n.Run(t, transfer, "atomic")
	if got.Status != cli.ExitConditionFailed || !strings.Contains(got.Stderr, `line 5, key "anna"`) {
		t.Errorf("an overdraft: got %+v", got)
	}
	n.Run(t, "", "keys").Expect(t, "after the overdraft", cli.ExitOK, "")

	n.Run(t, "", "put", "anna", "500").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, transfer, "atomic")
	n.Run(t, "", "get", "anna", "bert", "log", "--separator", " ").Expect(t, "after the transfer", cli.ExitOK, `0 500 {"sum":500}`)
	got = n.Run(t, "", "get", "log", "-o", "json")
	if !strings.Contains(got.Stdout, `"ttl":`) {
		t.Errorf("the TTL is lost: got %+v", got)
	}
}

func TestAtomicWarnsWhenItNormalizesInput(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	const unchanged = "\n" + `{"key":7,"value":"v","ttl":"30s"}`
	for line, want := range map[string]string{
		`{"key":"k","value":"v","ttl":"1500ms"}`: "dht: line 1: the ttl is rounded up to 2s, because a record's TTL is in whole seconds\n",
		`{"key":1.0,"value":"v"}`:                "dht: line 1: the key is taken as the integer 1: to keep it as it is, put it in quotes\n",
	} {
		got := n.Run(t, line+unchanged, "atomic")
		if got.Status != cli.ExitOK || got.Stderr != want {
			t.Errorf("%s: got %+v, want %q", line, got, want)
		}
	}
}
