package logsample

import (
	"testing"
	"testing/synctest"
)

func TestBlockedQueueDropsAndCountsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written, reported int
		unblocked := make(chan struct{})
		q := Queue[int]{Write: func(lines []int, dropped int) {
			<-unblocked
			written += len(lines)
			reported += dropped
		}}

		for i := range 20 {
			q.Add(i, maxQueuedBytes/4)
			synctest.Wait()
		}
		q.Flush() // gives up
		close(unblocked)
		q.Flush()

		if written != 5 || reported != 15 || q.Dropped() != 15 {
			t.Errorf("%d lines written, %d reported and %d counted as dropped, want 5, 15 and 15", written, reported, q.Dropped())
		}
	})
}
