package harness

import (
	"errors"
	"fmt"
	"time"
)

// stop wraps an error that ends a Poll at once.
type stop struct{ error }

func (s stop) Unwrap() error { return s.error }

// Permanent marks an error after which it is useless to poll on.
func Permanent(err error) error { return stop{err} }

// Poll calls try until it returns nil. It returns the last error when the time is up, and at once an error
// that is marked by Stop.
func Poll(within time.Duration, try func() error) error {
	return PollEvery(10*time.Millisecond, within, try)
}

// PollEvery is Poll with a pause of its own, for questions that cost more.
func PollEvery(pause, within time.Duration, try func() error) error {
	deadline := time.Now().Add(within)
	ticker := time.NewTicker(pause)
	defer ticker.Stop()
	for {
		err := try()
		var last stop
		switch {
		case err == nil:
			return nil
		case errors.As(err, &last):
			return last.error
		case time.Now().After(deadline):
			return fmt.Errorf("after %v still: %w", within, err)
		}
		<-ticker.C
	}
}

// Await is Poll that fails the test. what completes the sentence "wait until …".
func Await(t T, within time.Duration, what string, try func() error) {
	t.Helper()
	if err := Poll(within, try); err != nil {
		t.Fatalf("wait until %s: %v", what, err)
	}
}
