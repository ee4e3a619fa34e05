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

// The status ranks the keys of all nodes together. So from the start of a load, a node's rate for a key must not depend
// on what that node has served before, or on how busy it is.
func TestHotKeyRatesOfNodesAreComparableWhenLoadBegins(t *testing.T) {
	for _, c := range []struct {
		name            string
		earlier, beside int // requests for other keys: per second before the load, and per request of the load
	}{{"a little earlier traffic", 1, 0}, {"steady earlier traffic", 10, 0}, {"a busy node", 0, 4}} {
		synctest.Test(t, func(t *testing.T) {
			idle, _ := newService(kv.Config{})
			other, _ := newService(kv.Config{})
			read := func(s *kv.Service, key string, times int) {
				for range times {
					_, _ = s.Key(kv.Caller{}, key, kv.ReadKeys)
				}
			}
			for range 50 {
				read(other, "earlier", c.earlier)
				time.Sleep(time.Second)
			}

			for second := 1; second <= 15; second++ {
				for range 100 {
					read(idle, "warm", 1)
					read(other, "hot", 2)
					read(other, "beside", 2*c.beside)
					time.Sleep(time.Second / 100)
				}
				if hot, warm := other.HotKeys()["hot"], idle.HotKeys()["warm"]; hot < 1.2*warm || hot > 2.8*warm {
					t.Fatalf("%s, after %d s: got the rates %.1f and %.1f, want the first about twice the second", c.name, second, hot, warm)
				}
			}
		})
	}
}

// The samples of a light load overwrite those of a heavy one that has ended. They must not inherit its rate.
func TestHotKeyDoesNotInheritRateOfEarlierLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newService(kv.Config{})
		readForOneSecond := func(key string, rate int) {
			for range 100 {
				for range rate / 100 {
					_, _ = s.Key(kv.Caller{}, key, kv.ReadKeys)
				}
				time.Sleep(time.Second / 100)
			}
		}
		for range 30 {
			readForOneSecond("heavy", 10_000)
		}
		time.Sleep(11 * time.Second)
		s.HotKeys() // notices the pause, and samples every operation again

		for second := 1; second <= 30; second++ {
			readForOneSecond("light", 200)
			if got := s.HotKeys()["light"]; got > 300 {
				t.Fatalf("after %d s of 200 reads a second: got the rate %.0f, want about 200 at most", second, got)
			}
		}
	})
}
