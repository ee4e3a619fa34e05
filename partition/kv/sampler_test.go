package kv_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/kv"
)

// One key of many gets a third of all requests, at very different rates. The Service samples only a few of them.
func TestHotKeysAreFoundInAnyTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(kv.Config{})
		for _, c := range []struct {
			requests int
			interval time.Duration
		}{{90, time.Second}, {60000, time.Millisecond}, {20, time.Minute / 2}, {600, time.Second / 4}} {
			for i := range c.requests {
				key := "hot"
				if i%3 > 0 {
					key = fmt.Sprint(i)
				}
				if _, err := s.Key(kv.Caller{}, key, kv.ReadKeys); err != nil {
					t.Fatal(err)
				}
				time.Sleep(c.interval)
			}
			got, rate := s.HotKeys(), float64(time.Second)/float64(c.interval)/3
			if rate < .1 && len(got) == 0 {
				continue
			}
			if len(got) != 1 || got["hot"] < rate/2 || got["hot"] > rate*2 {
				t.Errorf("a request each %v: got %v, want one hot key with %.2f requests a second", c.interval, got, rate)
			}
		}
	})
}

// A burst, such as an import, lowers the sampling rate. The rate must recover when normal traffic resumes.
func TestHotKeysAreFoundAfterBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(kv.Config{})
		for range 300_000 {
			_, _ = s.Key(kv.Caller{}, "imported", kv.ReadKeys)
		}

		const keys = 10
		for i := range 5 * 60 * 100 {
			_, _ = s.Key(kv.Caller{}, fmt.Sprint(i%keys), kv.ReadKeys)
			time.Sleep(time.Second / 100)
		}

		got := s.HotKeys()
		if len(got) != keys {
			t.Errorf("got %v, want %d hot keys", got, keys)
		}
	})
}
