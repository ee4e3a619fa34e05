package admission

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// contest numbers the transactions at a Contention in their order of arrival.
type contest struct {
	Contention
	t       *testing.T
	cancels []context.CancelFunc
	starts  chan started
	ends    map[int]func(wasWasteful bool)
}

type started struct {
	number int
	end    func(wasWasteful bool)
}

// runContest begins with twelve transactions on one key. Number 0 runs without a turn, 1 to 4 have turns, and 5 to 11
// are queued.
func runContest(t *testing.T, test func(*contest)) {
	synctest.Test(t, func(t *testing.T) {
		c := &contest{t: t, starts: make(chan started, 100), ends: make(map[int]func(bool))}
		for range 12 {
			c.arrive("shared")
		}
		c.expectStarts(0, 1, 2, 3, 4)
		test(c)
	})
}

func (c *contest) arrive(keys string) {
	number := len(c.cancels)
	ctx, cancel := context.WithCancel(c.t.Context())
	c.cancels = append(c.cancels, cancel)
	go func() {
		contender := c.Join(bytes.Fields([]byte("anchor " + keys)))
		if err := contender.AwaitTurn(ctx, 0); err != nil {
			contender.Leave(false)
			return
		}
		c.starts <- started{number, contender.Leave}
	}()
	synctest.Wait()
}

func (c *contest) expectStarts(want ...int) {
	c.t.Helper()
	synctest.Wait()
	var got []int
	for range len(c.starts) {
		s := <-c.starts
		got = append(got, s.number)
		c.ends[s.number] = s.end
	}

	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.t.Fatalf("the transactions %v started, want %v", got, want)
	}
}

func TestTransactionWithoutSharedKeyNeedsNoTurn(t *testing.T) {
	runContest(t, func(c *contest) {
		for number := 12; number < 200; number++ {
			c.arrive(fmt.Sprint("a", number, " b", number))
			c.expectStarts(number)
		}
	})
}

func TestTurnsGrowUntilTransactionIsWasteful(t *testing.T) {
	runContest(t, func(c *contest) {
		c.ends[1](false)
		c.expectStarts(5, 6)

		for number := 2; number <= 5; number++ {
			c.ends[number](true)
			c.expectStarts()
		}
		c.ends[6](true)
		c.expectStarts(7)
	})
}

// finishAndExpect ends a running transaction as wasteful, which soon leaves only one turn.
func (c *contest) finishAndExpect(number int, want ...int) {
	c.t.Helper()
	c.ends[number](true)
	c.expectStarts(want...)
}

func TestTurnsSkipTransactionsThatWouldTimeOut(t *testing.T) {
	const timeout = 200 * time.Millisecond
	runContest(t, func(c *contest) {
		c.finishAndExpect(1)
		c.finishAndExpect(2)
		c.finishAndExpect(3)

		time.Sleep(timeout * 3 / 4)
		c.arrive("shared")
		c.arrive("shared")
		time.Sleep(timeout / 4)
		c.arrive("shared")
		c.arrive("shared")
		c.cancels[5]()
		c.expectStarts()

		c.finishAndExpect(4, 12) // the oldest with enough time left
		c.finishAndExpect(12, 13)
		c.finishAndExpect(13, 14)
		c.finishAndExpect(14, 15)
		c.finishAndExpect(15, 11) // none has enough time, so the newest

		time.Sleep(timeout)
		c.arrive("shared")
		c.finishAndExpect(11, 6) // it has outlasted the timeout by far, so it has a longer one
	})
}

// The workers' normal wait is 70 % of their timeout. A queue that prefers the newest after a timeout would keep starving
// some of them, and their timeouts would keep that order in force.
func TestFixedPoolOfWorkersStopsTimingOutAfterStall(t *testing.T) {
	const workers, runTime, timeout = 70, 5 * time.Millisecond, 500 * time.Millisecond
	const stallAt, stall, recoveredAt, end = 2 * time.Second, 900 * time.Millisecond, 5 * time.Second, 8 * time.Second
	synctest.Test(t, func(t *testing.T) {
		var contention Contention
		var pool sync.WaitGroup
		var during, after atomic.Int32
		start := time.Now()
		work := func() {
			contender := contention.Join(bytes.Fields([]byte("anchor shared")))
			defer contender.Leave(true) // which keeps the limit at one turn
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()

			err := contender.AwaitTurn(ctx, 0)
			switch now := time.Since(start); {
			case err != nil && now < recoveredAt:
				during.Add(1)
			case err != nil:
				after.Add(1)
			case now >= stallAt && now < stallAt+stall:
				time.Sleep(stallAt + stall - now)
			default:
				time.Sleep(runTime)
			}
		}

		for range workers {
			pool.Go(func() {
				for time.Since(start) < end {
					work()
				}
			})
		}
		pool.Wait()

		if during.Load() == 0 || after.Load() > 0 {
			t.Errorf("%d calls timed out around the stall and %d long after it, want some and none", during.Load(), after.Load())
		}
	})
}

func TestHungTransactionLosesItsTurnOnce(t *testing.T) {
	runContest(t, func(c *contest) {
		time.Sleep(maxTurn)
		c.expectStarts(5, 6, 7, 8)

		c.ends[1](false)
		c.expectStarts()
	})
}

func TestTransactionQueuesOnlyInLargestGroupThatItOverlaps(t *testing.T) {
	runContest(t, func(c *contest) {
		c.arrive("a b")
		c.arrive("a b")
		c.expectStarts(12, 13)

		c.arrive("a shared b")
		c.expectStarts()
	})
}

func TestTransactionThatSpansTwoWorkloadsDoesNotTieThemTogether(t *testing.T) {
	runContest(t, func(c *contest) {
		c.arrive("a")
		c.arrive("a shared")
		c.arrive("a")
		c.arrive("a")
		c.expectStarts(12)

		c.ends[12](false)
		c.expectStarts(14)
		c.ends[14](false)
		c.expectStarts(15)
		c.ends[15](false)
		c.arrive("a")
		c.expectStarts(16)
	})
}

func TestTransactionDoesNotOvertakeBacklogOnItsOwnKeys(t *testing.T) {
	runContest(t, func(c *contest) {
		c.arrive("a shared")
		c.arrive("b shared")
		c.arrive("a b")
		c.expectStarts()

		c.cancels[12]()
		c.expectStarts(14)
	})
}

func TestDrainedQueueForgetsKeysAndServesOldestFirstAgain(t *testing.T) {
	runContest(t, func(c *contest) {
		c.arrive("shared other")
		for _, cancel := range c.cancels[5:] {
			cancel()
		}
		c.expectStarts()
		c.arrive("other")
		c.expectStarts(13)

		for range 4 {
			c.arrive("shared")
		}
		c.ends[1](false)
		c.expectStarts(14, 15)
	})
}
