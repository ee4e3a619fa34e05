package keys

import (
	"testing"
	"time"
)

func TestTTLFlagAcceptsSecondsMinutesAndDays(t *testing.T) {
	for text, want := range map[string]time.Duration{"30": 30 * time.Second, "90m": 90 * time.Minute, "7d": 7 * 24 * time.Hour} {
		var ttl ttlFlag
		if err := ttl.Set(text); err != nil || time.Duration(ttl) != want {
			t.Errorf("%q: got %v, %v, want %v", text, &ttl, err, want)
		}
	}
}
