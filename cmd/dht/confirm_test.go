package main

import (
	"os"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/term"
)

func TestDestructiveCommandsPromptOnlyOnTerminal(t *testing.T) {
	n, other := dht.StartNode(t, nil, "--name", "peer1"), dht.StartNode(t, nil, "--name", "other")
	t.Chdir(t.TempDir())
	run := func(line string) string {
		t.Helper()
		got := n.Run(t, "", clitest.SplitArgs(line)...)
		if got.Status != cli.ExitOK {
			t.Fatalf("dht %s: got %+v", line, got)
		}
		return got.Stdout
	}

	run("put k old")
	run("put people id,name")
	run("backup old.dht")
	state := func() string {
		file, _ := os.ReadFile("file") // some cases have none
		return run("config replicas") + run("get k") + string(file)
	}

	const backup = "backup --consistent=false " // nodes start only one consistent backup a second
	for _, c := range []struct {
		setUp, line, question string
		needsYes              bool // in a script
	}{
		{"config replicas 3", "config replicas 1", "from 3 to 1", false},
		{"get people -f file", backup + "file", "file is not a backup", true},
		{backup + "file --yes --addr " + other.Address, backup + "file", "file is a backup of another cluster", true},
		{backup + "file --yes", backup + "file --prefix k", "keys outside this prefix", true},
		{"put k new", "restore old.dht --overwrite", "written after the backup", false},
	} {
		args := clitest.SplitArgs(c.line)
		for _, typed := range []string{"no\n", ""} {
			run(c.setUp)
			before := state()
			got := n.RunOnTerminal(t, typed, args...)
			if got.Status != cli.ExitError || !strings.Contains(got.Stdout, c.question) || state() != before {
				t.Errorf("dht %s, and %q: got %+v, want the question %q and no change", c.line, typed, got, c.question)
			}
		}

		for how, proceed := range map[string]func() clitest.Result{
			"and yes":     func() clitest.Result { return n.RunOnTerminal(t, "yes\n", args...) },
			"with --yes":  func() clitest.Result { return n.RunOnTerminal(t, "", append(args, "--yes")...) },
			"in a script": func() clitest.Result { return n.Run(t, "no\n", args...) },
		} {
			run(c.setUp)
			before := state()
			got := proceed()
			changes := how != "in a script" || !c.needsYes
			if (got.Status == cli.ExitOK) != changes || (state() != before) != changes {
				t.Errorf("dht %s, %s: got %+v, want a change: %t", c.line, how, got, changes)
			}
		}
	}

	for _, line := range []string{"forget peer2 --lose-data", "raft recover --data-dir ."} {
		got := n.RunOnTerminal(t, "no\n", clitest.SplitArgs(line)...)
		if got.Status != cli.ExitError || !strings.Contains(got.Stderr, `nothing was changed: the answer was not "yes"`) {
			t.Errorf("dht %s, and no: got %+v", line, got)
		}
	}

	for _, harmless := range []string{
		"config replicas 5", "config replicas 5", "config missing 404",
		backup + "new --prefix k", backup + "new --prefix k", backup + "new", backup + "new",
		"restore new", "restore new --overwrite --dry-run",
	} {
		got := n.RunOnTerminal(t, "", clitest.SplitArgs(harmless)...)
		if got.Status != cli.ExitOK {
			t.Errorf("dht %s: got %+v, want no question", harmless, got)
		}
	}
}

// Otherwise a script started from a terminal would hang at a prompt that appears only in its log file.
func TestPromptIsSkippedWhenOutputIsRedirected(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	clitest.AwaitReady(t, n)
	var log strings.Builder
	p := &cli.Program{Commands: dht, Stdin: &term.Reader{Reader: strings.NewReader("")}, Stdout: &log, Stderr: &log, LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(t.Context(), []string{"config", "replicas", "1", "--addr", n.Address})
	if status != cli.ExitOK {
		t.Errorf("got exit status %d and %q", status, &log)
	}
}

// Some CI systems give jobs a terminal, where a prompt would hang.
func TestOptionalPromptBecomesWarningInCI(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	t.Chdir(t.TempDir())
	n.Run(t, "", "put", "k", "v")
	n.Run(t, "", "backup", "file")

	const notice, prompt = "Going ahead", "Type yes"
	for _, c := range []struct {
		ci, line, shown string
		status          int
	}{
		{"true", "restore file --overwrite", notice, cli.ExitOK},
		{"false", "restore file --overwrite", prompt, cli.ExitError},
		{"1", "config replicas 1", notice, cli.ExitOK},
		{"1", "backup file --prefix k", prompt, cli.ExitError},
		{"true", "del --prefix k", prompt, cli.ExitError},
	} {
		var screen strings.Builder
		terminal := &term.Writer{To: &screen}
		p := &cli.Program{
			Commands: dht, Stdin: &term.Reader{Reader: strings.NewReader("")}, Stdout: terminal, Stderr: terminal,
			LookupEnv: clitest.FakeEnv([]string{"CI=" + c.ci, "DHT_ADDR=" + n.Address}),
		}
		status := p.Run(t.Context(), clitest.SplitArgs(c.line))
		if status != c.status || !strings.Contains(screen.String(), c.shown) {
			t.Errorf("CI=%s dht %s: got %d and %q, want %d and %q", c.ci, c.line, status, &screen, c.status, c.shown)
		}
	}
}
