package simulation

import (
	"log/slog"
	"strings"
	"testing"
)

// The transfer commits on node a, which has the receipt (the commit record) and completes its own writes. Node b has
// only an unresolved intent, which recovery aborts.
func TestRecoveryReportsAbortedTransactionWrites(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		names, logs := []string{"a", "b", "c", "d"}, make(map[string]*logBuffer)
		for _, name := range names {
			logs[name] = new(logBuffer)
			c.start(name, func(cfg *Config) {
				cfg.Replicas, cfg.Logger = 1, slog.New(slog.NewTextHandler(logs[name], nil))
			})
		}
		c.joinFirst(names)
		c.awaitOneMap(names)
		accounts := c.openAccounts("account", "a", "a", "b")
		p := c.pauseAfter(decided, "c", transferOf(accounts))
		c.cutOff("a", "b", "c", "d")
		c.cutOff("b", "c", "d")
		c.kill("c", "d")
		p.abandon()

		for name, want := range map[string]int{"a": 0, "b": 1} {
			c.awaitQuorumLoss(name)
			plan := c.recoveryPlan(name)
			c.recover(name, len(plan.Missing))
			logged := strings.Count(logs[name].read(), "gives up a transaction's write")
			if plan.AbortedWrites != want || logged != want {
				t.Errorf("%s announces %d aborted writes and logs %d, want %d", name, plan.AbortedWrites, logged, want)
			}
		}
		logs["b"].expect(t, "key="+accounts[2])
		c.expectBalances(accounts[:2], "98 101", "a")
		c.expectBalances(accounts[2:], "100", "b")
	})
}
