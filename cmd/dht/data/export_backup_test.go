package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/httpapi/record/backupfile"
	"pipelinedht/tests/harness"
)

func sortedLines(text string) string { return strings.Join(slices.Sorted(strings.Lines(text)), "") }

func TestExportFromBackupPrintsWhatExportPrintedThen(t *testing.T) {
	t.Parallel()
	n, dir, file := dht.StartNode(t, nil, "--name", "peer1"), t.TempDir(), filepath.Join(t.TempDir(), "file")
	offline := dht.At(harness.DeadAddress(t))
	runAll(t, n, "put a/1 first --type text/plain", "put a/2 first", "put --encoded a/%FF \xff", "put b ''", "backup "+dir)
	first := n.Run(t, "", "export").Stdout
	runAll(t, n, "put a/1 second", "del a/2", "put a/3 second", "backup "+dir, "backup --consistent=false "+file)
	second, secondOfA := n.Run(t, "", "export").Stdout, n.Run(t, "", "export", "a/").Stdout
	firstTime := strings.Fields(offline.Run(t, "", "restore", dir, "--list").Stdout)[3]
	piped, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	for args, want := range map[string]string{
		dir: second, dir + " --at " + firstTime: first, dir + " --prefix a/": secondOfA, dir + " c": "",
		file: second, file + " a/": secondOfA, "-": second,
	} {
		got := offline.Run(t, string(piped), clitest.SplitArgs("export --from "+args)...)
		if got.Status != cli.ExitOK || sortedLines(got.Stdout) != sortedLines(want) {
			t.Errorf("export --from %s: got %+v, want %q", args, got, want)
		}
	}

	for args, want := range map[string]string{
		"--from " + file + " --at 1m":    "is a single file",
		"--from " + dir + " --reverse":   "reverse",
		"--from " + dir + " --after a":   "after",
		"--from " + dir + " --addr node": "addr",
		"--at 1m":                        "--from",
	} {
		expectMessages(t, offline.Run(t, "", clitest.SplitArgs("export "+args)...), cli.ExitUsage, want)
	}
	expectMessages(t, offline.Run(t, "", "export", "--from", dir, "a/*"), cli.ExitError, "is not a wildcard")
	runAll(t, n, "backup "+file+".a --prefix a/")
	expectMessages(t, offline.Run(t, "", "export", "--from", file+".a", "b"), cli.ExitError, "has only the keys with the prefix")

	objects, _ := filepath.Glob(filepath.Join(dir, "*", "*"))
	for _, object := range objects {
		eachDamage(t, object, func() {
			offline.Run(t, "", "export", "--from", dir).Expect(t, "without "+object, cli.ExitError, exportFailedLine+"\n")
		})
	}
	eachDamage(t, file, func() {
		offline.Run(t, "", "export", "--from", file).Expect(t, "a damaged file", cli.ExitError, exportFailedLine+"\n")
	})
}

// oneSnapshot is a restore point whose records all come from one snapshot.
type oneSnapshot struct {
	point, taken time.Time
	lines        string
}

func (s oneSnapshot) Summary() backupfile.Summary { return backupfile.Summary{Time: s.point} }

func (s oneSnapshot) Records(fn backupfile.LineFunc) error {
	for line := range strings.Lines(s.lines) {
		if err := fn([]byte(line), &backupfile.Marker{Time: &s.taken}); err != nil {
			return err
		}
	}
	return nil
}

func TestExportFromBackupHasTheTTLsOfItsPoint(t *testing.T) {
	taken := time.Date(2026, 12, 26, 14, 0, 0, 0, time.UTC)
	const lines = `{"key":"forever","value":""}
{"key":"hour","value":"","ttl":3600}
{"key":"second","value":"","ttl":1}
`
	for age, want := range map[time.Duration]string{
		-time.Minute:           "forever 0s, hour 1h0m0s, second 1s",
		999 * time.Millisecond: "forever 0s, hour 1h0m0s, second 1s",
		time.Second:            "forever 0s, hour 59m59s, second 1s",
		10 * time.Minute:       "forever 0s, hour 50m0s",
		2 * time.Hour:          "forever 0s",
	} {
		var got []string
		for r, err := range liveRecords(t.Context(), oneSnapshot{taken.Add(age), taken, lines}, "") {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(r.Key, " ", r.TTL))
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("a point %v after the snapshot: got %q, want %q", age, got, want)
		}
	}
}

func TestExportFromBackupReportsFailureAfterVerification(t *testing.T) {
	var failure error
	for _, err := range liveRecords(t.Context(), oneSnapshot{lines: `{"key":"k","value":"v"}` + "\n" + `{"key":`}, "") {
		failure = err
	}
	if failure == nil {
		t.Error("got no error for a backup that becomes unreadable after its first key")
	}
}

func TestInterruptedExportFromBackupFails(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var failure error
	for _, err := range liveRecords(ctx, oneSnapshot{lines: strings.Repeat(`{"key":"k","value":"v"}`+"\n", 2)}, "") {
		interrupt()
		failure = err
	}
	if !errors.Is(failure, context.Canceled) {
		t.Errorf("got %v after an interruption, want %v", failure, context.Canceled)
	}
}

func TestImportOfFailedExportFails(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	failed := dht.At(harness.DeadAddress(t)).Run(t, "", "export")
	expectMessages(t, failed, cli.ExitError)

	for _, before := range []string{"", `{"key":"k","value":"v"}` + "\n"} {
		expectMessages(t, n.Run(t, before+failed.Stdout, "import", "-"), cli.ExitError)
	}

	for _, args := range []string{"--prefx a/", "a/ b/", "--from dir --at yesterday", "--from dir --reverse"} {
		n.Run(t, "", clitest.SplitArgs("export "+args)...).Expect(t, "export "+args, cli.ExitUsage, exportFailedLine+"\n")
	}
}
