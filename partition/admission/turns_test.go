package admission

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// contest numbers the transactions at a Turns in their order of arrival.
type contest struct {
	Turns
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
		if end, err := c.Await(ctx, bytes.Fields([]byte(keys))); err == nil {
			c.starts <- started{number, end}
		}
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

func TestTurnsPreferNewestAfterTimeoutWithoutStarvingOldest(t *testing.T) {
	runContest(t, func(c *contest) {
		c.cancels[5]()
		c.expectStarts()

		c.ends[1](false)
		c.expectStarts(10, 11)
		c.ends[2](false)
		c.expectStarts(6, 9)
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
