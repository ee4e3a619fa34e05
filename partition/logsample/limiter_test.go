package logsample

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLimiterAllowsOneLinePerKeyAndInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter[string]
		for i, step := range []struct {
			after time.Duration
			key   string
			want  bool
		}{{0, "a", true}, {0, "b", true}, {59 * time.Second, "a", false}, {2 * time.Second, "a", true}, {0, "a", false}} {
			time.Sleep(step.after)
			if l.Allow(step.key, time.Minute) != step.want {
				t.Errorf("step %d: got %v, want %v", i, !step.want, step.want)
			}
		}
	})
}
