//go:build e2e

package sdk_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
)

// cliRequest is the JSON request that a test sends to a driver.
type cliRequest struct {
	ID    int
	Call  string
	Table target
}

// cliCommands maps calls to dht commands. Those of outageRules all use the key "k".
var cliCommands = map[string][]string{
	"get":    {"get", "k"},
	"put":    {"put", "k", "v"},
	"add":    {"add", "k", "1"},
	"keys":   {"keys"},
	"follow": {"watch", "k"},
	"track":  {"watch", "--prefix", followedPrefix},
	"lock":   {"lock", "k", "--ttl", "1h", "--", "echo", "7"},
}

// startCLIDriver returns a driver that runs a command for each call. Each line that it prints is a result.
func startCLIDriver(t *testing.T, env []string) *driver {
	var commands sync.WaitGroup
	t.Cleanup(commands.Wait)

	d := &driver{language: "cli"}
	d.send = func(line []byte) error {
		var r cliRequest
		if err := json.Unmarshal(line, &r); err != nil {
			return err
		}
		report := func(name, text string) {
			line, _ := json.Marshal(args{"id": r.ID, name: text})
			d.deliver(line)
		}
		commands.Go(func() {
			report("end", r.run(t.Context(), env, func(line string) { report("value", line) }))
		})
		return nil
	}
	return d
}

// run executes the command, and translates its exit status into a driver's error string. It returns "" on success.
func (r *cliRequest) run(ctx context.Context, env []string, printed func(line string)) string {
	const exitUnknown = 5
	flags := []string{"--addr", strings.Join(r.Table.Nodes, ",")}
	if r.Table.Timeout > 0 {
		flags = append(flags, fmt.Sprintf("--timeout=%vs", r.Table.Timeout))
	}
	command := cliCommands[r.Call]
	cmd := exec.CommandContext(ctx, harness.Program(), slices.Concat(command[:1], flags, command[1:])...)
	cmd.Env = append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr

	out, err := cmd.StdoutPipe()
	if r.Call == "track" { // the watch's status must keep its place among the changes
		cmd.Stderr = cmd.Stdout
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err.Error()
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		printed(lines.Text())
	}

	switch err := cmd.Wait(); {
	case err == nil:
		return ""
	case cmd.ProcessState.ExitCode() == exitUnknown:
		return "Unknown: " + stderr.String()
	}
	return "TableError: " + stderr.String()
}
