package admission_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/admission"
)

// fill admits requests until one is rejected.
func fill(t *testing.T, b *admission.KeyBudget, keysOf func(i int) []string) (holds []admission.KeyHold) {
	t.Helper()
	for {
		h, err := b.Admit(t.Context(), keysOf(len(holds)))
		if err != nil {
			if !errors.Is(err, admission.ErrBusy) {
				t.Fatalf("got %v, want ErrBusy", err)
			}
			return holds
		}
		holds = append(holds, h)
	}
}

func TestKeyBudgetLeavesRoomBesideHotKeys(t *testing.T) {
	steps := []struct {
		name     string
		keysOf   func(i int) []string
		admitted int
	}{
		{"a hot key", func(i int) []string { return []string{fmt.Sprint("order", i), "hot"} }, 128},
		{"a second hot key", func(int) []string { return []string{"second"} }, 2},
		{"distinct keys", func(i int) []string { return []string{fmt.Sprint(i)} }, 160 - 128 - 2},
	}

	synctest.Test(t, func(t *testing.T) {
		b := admission.NewKeyBudget(128)
		for round := range 3 { // later rounds show that neither admitted nor rejected requests leave anything behind
			var holds []admission.KeyHold
			for _, step := range steps {
				admitted := fill(t, b, step.keysOf)
				if len(admitted) != step.admitted {
					t.Errorf("round %d: %s got %d slots, want %d", round, step.name, len(admitted), step.admitted)
				}
				holds = append(holds, admitted...)
			}
			for _, h := range holds {
				h.Release()
			}
		}
	})
}

func TestKeyBudgetQueuesNoLongerThanTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewKeyBudget(8)
		hot := fill(t, b, func(int) []string { return []string{"hot"} })
		fill(t, b, func(i int) []string { return []string{fmt.Sprint(i)} })
		go func() { // gets the next free slot, while the contended request below only moves to the second queue
			time.Sleep(admission.Timeout / 4)
			_, _ = b.Admit(t.Context(), []string{"other"})
		}()
		time.AfterFunc(admission.Timeout/2, hot[len(hot)-1].Release)

		began := time.Now()
		_, err := b.Admit(t.Context(), []string{"hot"})

		if waited := time.Since(began); !errors.Is(err, admission.ErrBusy) || waited != admission.Timeout {
			t.Errorf("got %v after %v, want ErrBusy after %v", err, waited, admission.Timeout)
		}
	})
}

// A request for a hot key first takes a place in the backlog, and may then time out because other keys hold all slots.
func TestKeyBudgetReleasesPlaceInBacklogIfNoSlotIsFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := admission.NewKeyBudget(8)
		hot := func(int) []string { return []string{"hot"} }
		holds := fill(t, b, func(i int) []string { return []string{fmt.Sprint(i / 2)} })
		if _, err := b.Admit(t.Context(), []string{"0"}); err == nil {
			t.Fatal("got a slot beyond the limit")
		}
		for _, h := range holds {
			h.Release()
		}

		if got := len(fill(t, b, hot)); got != 8 {
			t.Errorf("a hot key got %d slots after a rejection, want 8", got)
		}
	})
}
