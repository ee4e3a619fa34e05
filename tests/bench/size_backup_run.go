package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// backupRun is a run of dht backup --every.
type backupRun struct {
	hasFull, hasExited atomic.Bool
	kill               func()

	// These are valid after kill.
	points       []time.Time // when each was saved
	memory, read byteSize
	stderr       bytes.Buffer
}

// startBackup starts the command with only these variables, so that it never finds the user's own S3 settings.
func (s *sizeBench) startBackup(nodes []*harness.Node, location string, env ...string) *backupRun {
	var addresses []string
	for _, n := range nodes {
		addresses = append(addresses, n.Address())
	}

	ctx, cancel := context.WithTimeout(s.ctx, s.timeout+2*intervalsPerBackup*s.backupInterval())
	s.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, harness.Program(), "backup", location,
		"--every", s.backupInterval().String(), "-o", "json", "--addr", strings.Join(addresses, ","))
	cmd.Env = append([]string{"TMPDIR=" + os.TempDir()}, env...)

	run := new(backupRun)
	cmd.Stderr = &run.stderr
	stdout, err := cmd.StdoutPipe()
	s.must(err)
	s.must(cmd.Start())

	var reader sync.WaitGroup
	reader.Go(func() {
		var point struct{ Kind string }
		for lines := json.NewDecoder(stdout); lines.Decode(&point) == nil; {
			run.points = append(run.points, time.Now())
			run.hasFull.CompareAndSwap(false, point.Kind == "full")
		}
		_ = cmd.Wait() // it never ends by itself without an error
		run.hasExited.Store(true)
	})

	run.kill = func() {
		if !run.hasExited.Load() {
			process := []server{{pid: cmd.Process.Pid}}
			run.memory = s.procBytes(process, "status", "VmHWM")
			run.read = s.procBytes(process, "io", "rchar")
		}
		cancel()
		reader.Wait()
	}
	return run
}

// hasFull reports whether a run has saved a full point. The run must not have ended.
func (s *sizeBench) hasFull(run *backupRun) bool {
	if run.hasExited.Load() {
		s.Fatalf("dht backup has ended, or timed out:\n%s", &run.stderr)
	}
	return run.hasFull.Load()
}

// awaitFull ends a run after its full point.
func (s *sizeBench) awaitFull(run *backupRun) {
	for !s.hasFull(run) {
		s.sleep(50 * time.Millisecond)
	}
	run.kill()
}
