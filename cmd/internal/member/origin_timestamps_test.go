package member

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Two joins can reach a node at once, while its disk is slow. With sync.OnceValue, this test would hang.
func TestRunOnceLetsSimulatedTimePassWhileCallersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errDisk, runs := errors.New("the disk has failed"), 0
		once := runOnce(func() error {
			runs++
			time.Sleep(time.Second)
			return errDisk
		})

		var callers sync.WaitGroup
		for range 2 {
			callers.Go(func() {
				if err := once(); !errors.Is(err, errDisk) || runs != 1 {
					t.Errorf("got %v after %d runs, want the error of a single run", err, runs)
				}
			})
		}
		callers.Wait()
	})
}
