package simulation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// expectListed checks that each node lists exactly these keys: at once, and again when all have an index.
func (c *cluster) expectListed(keys []string, names ...string) {
	c.t.Helper()
	want := slices.Sorted(slices.Values(keys))
	check := func(when string) {
		for _, name := range names {
			resp, err := c.client(name).Do("GET", "/db?prefix=", nil)
			got := strings.Fields(resp.Body)
			if err != nil || !slices.Equal(got, want) {
				c.t.Fatalf("%s, %s lists %q, %v, want %q", when, name, got, err, want)
			}
		}
	}
	check("at once")
	for _, name := range names {
		c.awaitIndex(name)
	}
	check("with the index")
}

func (c *cluster) awaitIndex(name string) {
	c.t.Helper()
	harness.Must(c.t, harness.PollEvery(100*time.Millisecond, time.Minute, func() error {
		if !c.node(name).Store().Index().IsBuilt {
			return fmt.Errorf("%s has no key index", name)
		}
		return nil
	}))
}

// crashThroughBuild lists a node that is killed after each step of its index's build, because it makes one step in each
// of its lives. Only a later write makes a step durable, so every other kill comes at once, and loses the step.
func crashThroughBuild(c *cluster, dir string, seed uint64) *listingWorkload {
	c.partitions = 4
	m := startMachines(c, dir, "a")
	c.indexStepDelay = time.Hour
	w := newWorkload(c, workInterval, "a")
	keys := startListingWorkload(w, seed, soak.Size(30, 200))
	time.Sleep(time.Second)
	harness.Must(c.t, c.node("a").Store().DropIndex(c.ctx))
	c.put("a", "after the drop", "v")
	kills := 0
	for ; !c.node("a").Store().Index().IsBuilt; kills++ {
		if kills > keys.size {
			c.t.Fatalf("the build has not ended after %d kills", kills)
		}
		m.kill([]string{"a"})("a")
		c.awaitReady(c.node("a"))
		time.Sleep([]time.Duration{3 * time.Second, 201 * time.Millisecond}[kills%2])
	}
	c.t.Logf("%d kills", kills)
	if kills < keys.size/10 {
		c.t.Error("too few kills for one at each step")
	}
	time.Sleep(10 * time.Second)
	w.halt()
	return keys
}

func TestListingsSurviveCrashAtEachStepOfIndexBuild(t *testing.T) {
	t.Parallel()
	seed, dir := soak.Seed(t), memoryDir(t)
	runSim(t, func(c *cluster) { crashThroughBuild(c, dir, seed).check() })
}
