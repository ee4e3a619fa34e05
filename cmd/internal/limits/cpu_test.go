package limits

import (
	"testing"
	"time"
)

func TestCPUTimeFollowsTheQuotaAndNeverDecreases(t *testing.T) {
	var meter cpuMeter
	now := time.Unix(1000, 0)
	for _, step := range []struct {
		name       string
		after      time.Duration
		cpus       float64
		used, want time.Duration
	}{
		{"a small quota", 0, 0.1, time.Second, 10 * time.Second},
		{"a new one is not read at once", cpuRefreshInterval / 2, 2, 1100 * time.Millisecond, 11 * time.Second},
		{"a larger one", cpuRefreshInterval / 2, 2, 3100 * time.Millisecond, 12 * time.Second},
		{"the usage is unknown", 0, 2, 0, 12 * time.Second},
		{"a smaller one", cpuRefreshInterval, 0.5, 3600 * time.Millisecond, 13 * time.Second},
	} {
		now = now.Add(step.after)
		meter.readCPUs = func() float64 { return step.cpus }
		meter.readUsed = func() time.Duration { return step.used }

		if got := meter.read(now); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}
