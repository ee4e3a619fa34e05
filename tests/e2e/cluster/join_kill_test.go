//go:build e2e

package cluster_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The joiner is killed as soon as the cluster has admitted it, and finishes the join after its restart.
// cmd/internal/simulation/scenario_join_kill_test.go tries every step of a join, in simulated time.
func TestJoinerThatIsKilledLosesNoKey(t *testing.T) {
	t.Parallel()
	contact := harness.StartDurable(t, "contact")
	joiner := harness.StartDurable(t, "joiner")
	theirs := harness.NumberedPairs("contact", 100)
	own := harness.NumberedPairs("joiner", 2000)
	harness.Load(t, theirs, contact)
	harness.Load(t, own, joiner)

	var joining sync.WaitGroup
	joining.Go(func() { t.Logf("the join ended with the error %v", joiner.Join(contact.Contact())) })
	harness.Await(t, time.Minute, "the joiner is admitted", func() error {
		peers, err := contact.Peers()
		if err == nil && len(peers) < 2 {
			return errors.New("the contact has no peer")
		}
		return err
	})
	joiner.Kill()
	joining.Wait()

	joiner.Launch(joiner.Port)
	harness.AwaitReadyz(t, joiner)
	harness.AwaitSettled(t, []*harness.Node{contact, joiner})
	harness.VerifyValues(t, own.Union(theirs), contact, joiner)
}
