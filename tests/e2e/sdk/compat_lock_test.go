//go:build e2e

package sdk_test

import (
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// During an upgrade of an application, its old and new processes compete for the same locks.
func TestSDKLockAndReleasedClientExcludeEachOther(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	dst := target{Nodes: []string{n.Address()}}
	source := harness.SourceOfCommit(t, lastRelease(t))
	folder := clientsFor(t, filepath.Join(source, "tests/e2e/sdk/testdata"), source)
	programs := map[string][]string{
		"go":      {filepath.Join(folder, "driver")},
		"python3": {python(t), "-S", filepath.Join(folder, "driver.py")},
		"node":    {"node", filepath.Join(folder, "driver.mjs"), filepath.Join(folder, "dht.mjs")},
	}

	inEachLanguage(t, "go python3 node", nil, func(t *testing.T, current *driver) {
		released := startDriver(t, programs[current.language], nil)
		key := args{"key": current.language}
		var previous *call
		for _, next := range []struct {
			driver *driver
			value  string
		}{{released, "old"}, {current, "new"}, {released, ""}} {
			lock := next.driver.start(t, dst, "lock", args{"key": current.language, "ttl": 600, "value": next.value})
			if previous != nil {
				select {
				case line := <-lock.lines:
					t.Fatalf("the holder %q got %s while another client holds the lock", next.value, line.Value)
				case <-time.After(time.Second):
				}
				heldLock{previous, dst}.release(t, "")
			}

			holder := heldBy(next.value, granted(t, lock))
			current.expect(t, dst, "holder", key, holder)
			released.expect(t, dst, "holder", key, holder)
			previous = lock
		}
	})
}
