package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPutReadsValueFromArgumentFileOrStdin(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	bytes := "\x00 \r\n\xff"
	file := filepath.Join(t.TempDir(), "value")
	if err := os.WriteFile(file, []byte(bytes), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, stdin string
		args        []string
		want        string
	}{
		{"an argument", "not this", []string{"put", "k", "a value"}, "a value"},
		{"an empty argument", "not this", []string{"put", "k", ""}, ""},
		{"standard input", bytes, []string{"put", "k"}, bytes},
		{"standard input by name", bytes, []string{"put", "k", "--file", "-"}, bytes},
		{"no standard input", "", []string{"put", "k"}, ""},
		{"a file", "not this", []string{"put", "k", "-f", file}, bytes},
		{"an argument that looks like a flag", "", []string{"put", "k", "--", "--value"}, "--value"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n.run(t, c.stdin, c.args...).expect(t, commandLine(c.args), exitOK, "")
			n.run(t, "", "get", "k").expect(t, "dht get k", exitOK, c.want)
			n.run(t, "", "get", "k", "--file", file+".out").expect(t, "dht get k --file", exitOK, "")
			if got, err := os.ReadFile(file + ".out"); err != nil || string(got) != c.want {
				t.Errorf("dht get --file: got %q, %v, want %q", got, err, c.want)
			}
		})
	}
	n.run(t, "", "put", "k", "--file", file+".none").expect(t, "put of a file that is not there", exitError, "")
	n.run(t, "", "put", "k", "--file", "/dev/zero").expect(t, "put of a file without end", exitError, "")
}

// Other commands take '-' for standard input.
func TestPutStoresDashAndWarnsOfUnreadPipe(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	in, out, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	out.Close()
	var printed bytes.Buffer
	p := &program{stdin: in, stdout: &printed, stderr: &printed, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address})}
	if status := p.run(t.Context(), []string{"put", "k", "-"}); status != exitOK || !strings.Contains(printed.String(), "leave VALUE out") {
		t.Errorf("echo v | dht put k -: got exit status %d and %q", status, &printed)
	}
	n.run(t, "", "get", "k").expect(t, "get", exitOK, "-")
}

// A script that puts "$VALUE" must store just that, or fail and say how to type it.
func TestPutNeverParsesValueAsFlag(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.run(t, "", "put", "k", "before").expect(t, "put", exitOK, "")
	for _, value := range []string{"-h", "--help", "-5", "-f" + file, "--file=" + file, "-f", "--file", "--if-present", "--print-version",
		"--", "--addr", "--no-such-flag", "-x y"} {
		for _, behind := range [][]string{nil, {"--if-present"}, {"--timeout", "5s"}} {
			if value == "--" && behind != nil {
				break // the argument after "--" would be the value
			}
			args := append([]string{"put", "k", value}, behind...)
			got := n.run(t, "not this", args...)
			if got.status == exitOK || got.stdout != "" {
				t.Errorf("%s: got exit status %d and %q, want an error", commandLine(args), got.status, got.stdout)
			}
			if got.status == exitUsage && !strings.Contains(got.stderr, "dht put -- KEY [VALUE]") {
				t.Errorf("%s: got %q, want what to type", commandLine(args), got.stderr)
			}
		}
		n.run(t, "", "get", "k").expect(t, "get after "+value, exitOK, "before")
		n.run(t, "", "put", "--", value, value).expect(t, "put -- "+value, exitOK, "")
		n.run(t, "", "get", "--", value).expect(t, "get -- "+value, exitOK, value)
		n.run(t, "", "del", "--strict", "--", value).expect(t, "del -- "+value, exitOK, "")
	}
	for line, want := range map[string]string{"get -5": "dht get -- KEY", "del --strict": "dht del -- KEY", "get -f" + file: "dht get -- KEY",
		"forget -5": "dht forget -- NAME", "join -a:localhost:1": "dht join -- HOST:PORT..."} {
		if got := n.run(t, "", splitArgs(line)...); got.status != exitUsage || !strings.Contains(got.stderr, want) {
			t.Errorf("dht %s: got exit status %d and %q, want %q in it", line, got.status, got.stderr, want)
		}
	}
	if got, err := os.ReadFile(file); err != nil || string(got) != "secret" {
		t.Errorf("the file: got %q, %v", got, err)
	}
}

func TestPutCompareAndSwapWithPrintedVersion(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	first := strings.TrimSpace(n.run(t, "", "put", "k", "v", "--print-version").stderr)
	if got := strings.TrimSpace(n.run(t, "", "get", "k", "--print-version").stderr); got != first || got == "" {
		t.Errorf("get: got version %q, want %q as put said", got, first)
	}
	n.run(t, "", "put", "k", "w", "--if-version", first).expect(t, "put of the present version", exitOK, "")
	n.run(t, "", "put", "k", "x", "--if-version", first).expect(t, "put of the former version", exitConditionFailed, "")
	n.run(t, "", "get", "k").expect(t, "get", exitOK, "w")
}

func TestPutDerivesKeyAndMediaTypeFromFile(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	file := filepath.Join(t.TempDir(), "100% ada.png")
	if err := os.WriteFile(file, []byte("a picture"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.run(t, "", "put", "-f", file).expect(t, "put -f", exitOK, "")
	if got := n.run(t, "", "get", "100% ada.png", "-o", "json").stdout; !strings.Contains(got, `"type":"image/png"`) {
		t.Errorf("got %s", got)
	}
	n.run(t, "", "put", "k", "-f", file, "--type", "text/plain").expect(t, "put --type", exitOK, "")
	if got := n.run(t, "", "get", "k", "-o", "json").stdout; !strings.Contains(got, `"type":"text/plain"`) {
		t.Errorf("got %s", got)
	}
}
