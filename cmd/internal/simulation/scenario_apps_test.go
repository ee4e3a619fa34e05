package simulation

import (
	"testing"
	"time"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/soak"
)

// appScripts are short worlds, in each of which the applications depend on one rule of the Go client.
var appScripts = map[failpoint.Rule]struct {
	traits []string
	run    func(*apps)
}{
	failpoint.RepeatWithoutKey: {[]string{"restores"}, func(a *apps) {
		a.start((*apps).makeKeysPermanent, (*apps).releaseLocks, (*apps).holdLock, (*apps).restoreKeys)
		for _, node := range a.addresses(0, 6) {
			time.Sleep(3 * time.Second)
			release := a.load.c.net.hold(appAddress, node)
			time.Sleep(8 * time.Second)
			release()
		}
	}},
	failpoint.CutAttempts: {[]string{"far applications"}, (*apps).compareSettings},
	failpoint.OneWindow:   {[]string{"a hot key"}, (*apps).compareSettings},
}

// runAppScript returns the broken promises.
func runAppScript(t *testing.T, rule failpoint.Rule) (broken error) {
	script := appScripts[rule]
	w := worldWith(soak.Seed(t), append(script.traits, "applications", "in memory")...)
	runSim(t, func(c *cluster) {
		_, members := w.build(c, "")
		load := newWorkload(c, time.Second, members...)
		programs := newApps(w, load, &timeline{start: time.Now()})

		script.run(programs)
		time.Sleep(15 * time.Second)

		load.halt()
		broken = programs.check()
	})
	return broken
}

func TestGoClientGuaranteesHoldUnderScriptedFaults(t *testing.T) {
	for rule := range appScripts {
		if err := runAppScript(t, rule); err != nil {
			t.Error(err)
		}
	}
}
