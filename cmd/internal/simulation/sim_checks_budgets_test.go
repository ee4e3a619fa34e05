package simulation

import (
	"fmt"
	"maps"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/harness"
)

// A leaked budget gives right answers until the budget is used up, which can take a node weeks. These checks find a node's
// budgets by reflection, so they also cover those that no metric shows, and those that are added later.

// usageFields lists the types that limit a resource, each with the fields that are zero or empty while nothing is held.
var usageFields = map[string][]string{
	"admission.Budget":     {"used", "oldest", "queue"},
	"admission.Quota":      {"usage.Used"},
	"admission.KeyBudget":  {"directUsers"},
	"admission.Contention": {"keys", "queue"},
	"httpapi.largeGroups":  {"reads", "writes"},
	"semaphore.Weighted":   {"cur"},
	"transport.Transport":  {"requestBytes.v"},
}

// budgets holds usageFields of nodes, by the path of fields that leads to each.
type budgets map[string]reflect.Value

// findBudgets returns the budgets of all running nodes.
func (c *cluster) findBudgets() budgets {
	synctest.Wait() // no other goroutine runs until this one blocks, so it needs no locks
	found := make(budgets)
	for name, n := range c.nodes {
		seen := make(map[visit]bool)
		found.search(name, reflect.ValueOf(n.Node), seen)
		found.search(name+".member", reflect.ValueOf(n.Membership()), seen)
		found.search(name+".host", reflect.ValueOf(n.Membership().Host()), seen)
	}
	return found
}

func hasRaceDetector() bool {
	build, _ := debug.ReadBuildInfo()
	return slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// visit is a pointer that search has followed. A struct and its first field have the same address.
type visit struct {
	address uintptr
	kind    reflect.Type
}

// search adds the budgets that are reachable from v.
func (b budgets) search(path string, v reflect.Value, seen map[visit]bool) {
	if !v.IsValid() || !mayLeadToBudget(v.Type()) {
		return
	}

	switch v.Kind() {
	case reflect.Pointer:
		if at := (visit{v.Pointer(), v.Type()}); !seen[at] {
			seen[at] = true
			b.search(path, v.Elem(), seen)
		}
	case reflect.Interface:
		b.search(path, v.Elem(), seen)
	case reflect.Map:
		for key, element := range v.Seq2() {
			b.search(fmt.Sprintf("%s[%v]", path, key), element, seen)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			b.search(fmt.Sprintf("%s[%d]", path, i), v.Index(i), seen)
		}
	case reflect.Struct:
		for _, names := range usageFields[v.Type().String()] {
			field := v
			for name := range strings.SplitSeq(names, ".") {
				field = field.FieldByName(name)
			}
			b[path+"."+names] = field
		}
		for i := range v.NumField() {
			b.search(path+"."+v.Type().Field(i).Name, v.Field(i), seen)
		}
	}
}

// mayLeadToBudget keeps the search out of other modules, out of the simulator, and out of the packages that hold the data.
func mayLeadToBudget(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return t.Elem() == t || mayLeadToBudget(t.Elem())
	case reflect.Struct:
		name, isOurs := strings.CutPrefix(t.PkgPath(), "pipelinedht/")
		isSkipped := name == "cmd/internal/simulation" || name == "partition" || name == "partition/replica" || name == "partition/storage"
		return (isOurs && !isSkipped) || usageFields[t.String()] != nil
	}
	return t.Kind() == reflect.Interface
}

// checkEmpty returns an error that lists the budgets in use.
func (b budgets) checkEmpty() error {
	synctest.Wait()
	var used []string
	for _, path := range slices.Sorted(maps.Keys(b)) {
		switch v := b[path]; {
		case v.IsZero():
		case v.CanInt():
			used = append(used, fmt.Sprintf("%s is %d", path, v.Int()))
		case v.Kind() == reflect.Pointer || v.Len() > 0:
			used = append(used, path+" is not empty")
		}
	}
	if len(used) > 0 {
		return fmt.Errorf("want nothing held without clients, but %s", strings.Join(used, ", "))
	}
	return nil
}

// awaitEmpty fails the test unless the budgets become empty. Requests whose clients have left may still have to time out.
func (b budgets) awaitEmpty(t *testing.T) {
	t.Helper()
	if err := harness.PollEvery(time.Second, time.Minute, b.checkEmpty); err != nil {
		t.Errorf("check of budgets: %v", err)
	}
}

func TestBudgetCheckReportsLeakAndFindsBudgetsWithoutMetric(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startSmall()
		c.batchAt("b", c.putPages("c", 1))
		found := c.findBudgets()
		paths := strings.Join(slices.Collect(maps.Keys(found)), " ")
		expectWords(t, paths, "transactionLines.used", "waiting.usage.Used", "contended.used", "woken.used", "encoding.used",
			"largeGroups.reads", "free.cur", "frameMemory.cur", "requestBytes.v", "Contention.keys")

		memory := c.node("b").Service().NewReservation()
		harness.Must(t, memory.Grow(t.Context(), 7))
		expectWords(t, fmt.Sprint(found.checkEmpty()), "b.", "memory.used is 7")
		memory.Release()
	})
}
