package app

import (
	"sync"
	"sync/atomic"
	"time"
)

// maxOutstanding bounds the memory of an open loop. Further calls fail without an attempt.
const maxOutstanding = 200_000

// Schedule is an open loop: calls begin on time, whether or not the earlier ones have ended.
type Schedule struct {
	Load     Load  // Callers and Duration are ignored
	Rates    []int // how many calls begin in each second
	Attempts int   // per call, each with Load.Deadline
}

// Offer runs a schedule and returns the goodput. For each second, that is the number of calls scheduled in that second
// that succeeded before their deadline.
func (a *App) Offer(schedule Schedule, goodput *[]int64) error {
	do, err := a.prepare(schedule.Load)
	if err != nil {
		return err
	}

	stopProfile, err := startProfile(schedule.Load.Profile)
	if err != nil {
		return err
	}
	defer stopProfile()

	*goodput = make([]int64, len(schedule.Rates))
	var calls sync.WaitGroup
	var outstanding atomic.Int64
	start := time.Now()
	for second, rate := range schedule.Rates {
		for n := range rate {
			due := start.Add(time.Duration(second*rate+n) * time.Second / time.Duration(rate))
			time.Sleep(time.Until(due))
			if outstanding.Load() >= maxOutstanding {
				continue
			}

			outstanding.Add(1)
			calls.Go(func() {
				defer outstanding.Add(-1)
				if schedule.try(do, due, n) {
					atomic.AddInt64(&(*goodput)[second], 1)
				}
			})
		}
	}

	calls.Wait()
	return nil
}

// Tally counts calls by the second in which they began.
type Tally struct{ Begun, Succeeded []int64 }

// Work runs a fixed pool of workers for load.Duration, which is in whole seconds. Unlike in Run, a worker goes on after
// a call has failed.
func (a *App) Work(load Load, tally *Tally) error {
	do, err := a.prepare(load)
	if err != nil {
		return err
	}

	seconds := load.Duration / time.Second
	*tally = Tally{make([]int64, seconds), make([]int64, seconds)}
	var workers sync.WaitGroup
	start := time.Now()
	for n := range load.Callers {
		workers.Go(func() {
			for second := time.Since(start) / time.Second; second < seconds; second = time.Since(start) / time.Second {
				atomic.AddInt64(&tally.Begun[second], 1)
				if do.within(load.Deadline, n) == nil {
					atomic.AddInt64(&tally.Succeeded[second], 1)
				}
			}
		})
	}

	workers.Wait()
	return nil
}

// try makes up to s.Attempts attempts and reports whether one succeeded. The deadline counts from the scheduled
// start, so it includes any time by which the application has fallen behind.
func (s Schedule) try(do call, due time.Time, n int) bool {
	end := due.Add(time.Duration(s.Attempts) * s.Load.Deadline)
	for range s.Attempts {
		left := time.Until(end)
		if left > 0 && do.within(min(left, s.Load.Deadline), n) == nil {
			return true
		}
	}
	return false
}
