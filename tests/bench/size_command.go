package main

import (
	"bytes"
	"cmp"
	"context"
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
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "DHT_") })
	return cmd
}

// commandResult is the size of a command's output, and its CPU time.
type commandResult struct {
	printed byteSize
	cpu     time.Duration
}

// runDHT runs a command, which has to succeed within the timeout.
func (s *sizeBench) runDHT(program string, at *harness.Node, args ...string) commandResult {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	var printed atomic.Int64
	var stderr bytes.Buffer
	cmd := command(ctx, program, at, args...)
	cmd.Stdout, cmd.Stderr = countingWriter{&printed}, &stderr
	if err := cmd.Run(); err != nil {
		s.Fatalf("dht %s: %v\n%s", strings.Join(args, " "), cmp.Or(ctx.Err(), err), &stderr)
	}
	return commandResult{byteSize(printed.Load()), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}
}

// countingWriter counts bytes and discards them.
type countingWriter struct{ bytes *atomic.Int64 }

func (c countingWriter) Write(p []byte) (int, error) {
	c.bytes.Add(int64(len(p)))
	return len(p), nil
}
