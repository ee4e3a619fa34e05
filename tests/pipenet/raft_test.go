package pipenet

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestNoConnectionSurvivesCutDuringDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New()
		a, b := n.ListenRaft("a"), n.ListenRaft("b")
		defer a.Close()
		defer b.Close()
		go func() {
			for {
				if _, err := b.Accept(); err != nil {
					return
				}
			}
		}()

		for round := range 500 {
			var dials sync.WaitGroup
			for i := range 8 {
				dials.Go(func() { _, _ = a.Dial("b", time.Second) })
				if i == 4 {
					dials.Go(func() { n.Cut("a", "b", true) })
				}
			}
			dials.Wait()

			if open := n.Open("a", "b"); open > 0 {
				t.Fatalf("round %d: %d connections are open on a cut link", round, open)
			}
			n.Heal()
		}
	})
}
