package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// command returns a dht command that talks to the node at. The program "" is the one under test.
func command(ctx context.Context, program string, at *harness.Node, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, cmp.Or(program, harness.Program()), append(args, "--addr", at.Address())...)
	cmd.Env = envWithoutSettings()
	return cmd
}

// envWithoutSettings returns the environment without the variables by which a user configures clients.
func envWithoutSettings() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DHT_") })
}

// commandResult is the size of a command's output, and what the command has used.
type commandResult struct {
	printed   byteSize
	memory    byteSize // resident, at its peak
	cpu, took time.Duration
}

// runDHT runs a command, which has to succeed within the timeout.
func (s *sizeBench) runDHT(program string, at *harness.Node, args ...string) commandResult {
	s.Helper()
	return s.runCommand(s.timeout, program, at, args...)
}

func (b *bench) runCommand(timeout time.Duration, program string, at *harness.Node, args ...string) commandResult {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()

	var printed atomic.Int64
	var stderr bytes.Buffer
	cmd := command(ctx, program, at, args...)
	cmd.Stdout, cmd.Stderr = countingWriter{&printed}, &stderr

	start := time.Now()
	b.must(cmd.Start())
	memory := make(chan byteSize, 1)
	go func() { memory <- peakMemory(cmd.Process.Pid) }()
	if err := cmd.Wait(); err != nil {
		b.Fatalf("dht %s: %v\n%s", strings.Join(args, " "), cmp.Or(ctx.Err(), err), &stderr)
	}

	took := time.Since(start)
	cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return commandResult{printed: byteSize(printed.Load()), memory: <-memory, cpu: cpu, took: took}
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

// countingWriter counts bytes and discards them.
type countingWriter struct{ bytes *atomic.Int64 }

func (c countingWriter) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p)))
	return len(p), nil
}
