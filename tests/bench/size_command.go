package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// envWithoutSettings returns the environment without the DHT_ variables that configure clients.
func envWithoutSettings() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DHT_") })
}

// commandResult holds a command's resource usage.
type commandResult struct {
	memory byteSize // peak resident size
	took   time.Duration
}

// runDHT runs a dht command against a node and discards its output. The command must succeed within -timeout. An empty
// program means the binary under test.
func (s *sizeBench) runDHT(program string, at *harness.Node, args ...string) commandResult {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, cmp.Or(program, harness.Program()), append(args, "--addr", at.Address())...)
	cmd.Env = envWithoutSettings()
	cmd.Stdout = io.Discard // unlike nil this is a pipe, so a backup pays for its writes
	cmd.Stderr = &stderr

	start := time.Now()
	s.must(cmd.Start())
	memory := make(chan byteSize, 1)
	go func() { memory <- peakMemory(cmd.Process.Pid) }()
	if err := cmd.Wait(); err != nil {
		s.Fatalf("dht %s: %v\n%s", strings.Join(args, " "), cmp.Or(ctx.Err(), err), &stderr)
	}

	took := time.Since(start)
	return commandResult{memory: <-memory, took: took}
}

// peakMemory polls a process until it exits. The figure from wait(2) would include the memory of its parent.
func peakMemory(pid int) (peak byteSize) {
	for {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // lacks the field after the exit
		size, err := procField(string(status), "VmHWM")
		if err != nil {
			return peak
		}
		peak = size
		time.Sleep(10 * time.Millisecond)
	}
}
