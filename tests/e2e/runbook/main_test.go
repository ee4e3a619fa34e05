//go:build e2e

// Package runbook_test follows the procedures of docs/operations while all other parts of a deployment run: the backup
// service, an application that retries, and units that restart by themselves. The nodes have the settings of
// production.md, except for TLS and zones, which tests/rehearsal adds.
//
// Each test ends by comparing all keys with what was acknowledged, in the cluster and in a restore of its last point.
package runbook_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// patience bounds each wait.
const patience = time.Minute

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }

// inBackground runs f until stop is called, or the test ends. stop waits for f, and may be repeated.
func inBackground(t *testing.T, f func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })

	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}
