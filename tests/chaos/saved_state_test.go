package chaos

import (
	"testing"
	"time"
)

func TestStateComparisonIgnoresOnlyExpiredKeysAndTTLRounding(t *testing.T) {
	now := time.Now()
	plain := savedValue{value: "v", version: 1}
	expiring := func(in time.Duration) savedValue { return savedValue{value: "v", version: 1, expiry: now.Add(in)} }
	for name, c := range map[string]struct {
		a, b  savedState
		equal bool
	}{
		"the same":            {savedState{"k": plain}, savedState{"k": plain}, true},
		"a rounded TTL":       {savedState{"k": expiring(time.Hour)}, savedState{"k": expiring(time.Hour + time.Second)}, true},
		"an expired key":      {savedState{"k": expiring(0)}, savedState{}, true},
		"a key":               {savedState{"k": plain}, savedState{}, false},
		"a key with a TTL":    {savedState{"k": expiring(time.Hour)}, savedState{}, false},
		"a value":             {savedState{"k": plain}, savedState{"k": {value: "w", version: 1}}, false},
		"a version":           {savedState{"k": plain}, savedState{"k": {value: "v", version: 2}}, false},
		"a type":              {savedState{"k": plain}, savedState{"k": {value: "v", version: 1, mediaType: "a/b"}}, false},
		"a renewal":           {savedState{"k": expiring(time.Hour)}, savedState{"k": expiring(2 * time.Hour)}, false},
		"a TTL that has gone": {savedState{"k": expiring(0)}, savedState{"k": plain}, false},
	} {
		for _, err := range []error{c.a.compare(c.b), c.b.compare(c.a)} {
			if (err == nil) != c.equal {
				t.Errorf("%s: got %v", name, err)
			}
		}
	}
}
