package diagnosis

import (
	"fmt"

	"pipelinedht/partition/kv"
)

// A key counts as contended if at least minConflictRate conditions fail on it per second, and those failures are at
// least minConflictShare of its operations.
const (
	minConflictRate  = 5
	minConflictShare = 0.1
)

// noteContention adds a note about the first contended hot key. It must run after takeUsage, which removes the keys
// that the client may not read.
func (s *evaluation) noteContention() {
	for _, k := range s.Usage.HotKeys {
		symptom := contentionOf(k)
		if symptom != "" {
			s.Notes = append(s.Notes, fmt.Sprintf("the key %s is contended: %s; let fewer clients write it at once, or split it into several keys",
				quoteKey(k.Key+string(k.Key64)), symptom))
			return
		}
	}
}

func contentionOf(k kv.HotKey) string {
	switch {
	case k.Conflicts >= max(minConflictRate, minConflictShare*k.Rate):
		return fmt.Sprintf("%.0f writes or transactions per second fail because of a condition on this key", k.Conflicts)
	case k.Waiting > 0:
		return fmt.Sprintf("%d requests are waiting for transactions to unlock it", k.Waiting)
	}
	return ""
}
