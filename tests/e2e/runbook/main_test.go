//go:build e2e

// Package runbook_test follows the procedures in docs/operations on a complete deployment, which includes the backup
// service and an application that retries its writes. Processes restart automatically, as under systemd. The nodes have
// the settings from production.md, except for zones, which only recipe_test.go adds. Only commands pasted from the manual
// use TLS.
//
// Each other test ends by checking that both the cluster and its last restore point contain exactly the acknowledged writes.
package runbook_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// waitTimeout is the timeout for each wait in these tests.
const waitTimeout = time.Minute

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }

// inBackground runs f until stop is called or the test ends. stop waits for f to return, and is idempotent.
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
