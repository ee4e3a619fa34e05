package node

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
)

func TestBootstrapWaitsForAllFounders(t *testing.T) {
	for _, expect := range []string{"3", "10.0.0.3,10.0.0.2,10.0.0.1"} {
		t.Run(expect, func(t *testing.T) {
			founders, err := ParseFounders(expect)
			if err != nil {
				t.Fatal(err)
			}
			withFounders := func(cfg *Config) { cfg.Founders = founders }
			runSim(t, func(c *cluster) {
				names := numberedAddresses(c, 3)
				for _, name := range names[:2] {
					n := c.open(name, withJoin("dht:1"), withFounders)
					time.Sleep(3 * bootstrapDelay)
					if n.Ready() == nil {
						t.Errorf("%s is ready before all founders have started", name)
					}
				}
				err := c.node(names[0]).Ready()
				if err == nil || !strings.Contains(err.Error(), "--bootstrap-expect") {
					t.Errorf("the first node waits: %v, want it to name the flag", err)
				}
				c.open(names[2], withJoin("dht:1"), withFounders)
				c.awaitOneCluster(names...)
			})
		})
	}
}

func TestBootstrapWaitsWhileFounderKnowsCluster(t *testing.T) {
	for _, knows := range []bool{false, true} {
		results := map[string]joinrpc.InfoResult{"b:1": {Info: &joinrpc.Info{Name: "b", Discovering: true, KnowsCluster: knows}}}
		blocker := Founders{Count: 2}.blocker("a", results)
		if (blocker != "") != knows {
			t.Errorf("b knows a cluster: %v, and the blocker is %q", knows, blocker)
		}
	}
}
