package host

import (
	"testing"
	"testing/synctest"
	"time"
)

// countedView counts how often it was closed.
type countedView struct{ closes int }

func (v *countedView) Close() error {
	v.closes++
	return nil
}

func TestViewRegistryEvictsOnlyIdleViewsAboveLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r viewRegistry[int, *countedView]
		for id := range 4 {
			r.add(id, &countedView{})
		}
		time.Sleep(time.Minute)
		r.use(0)
		isIdle := func(_ *countedView, idle time.Duration) bool { return idle >= time.Minute }
		for _, c := range []struct{ keep, want int }{{4, 0}, {3, 1}, {0, 2}} {
			got := len(r.evict(c.keep, isIdle))
			if got != c.want {
				t.Errorf("to keep %d it evicted %d views, want %d", c.keep, got, c.want)
			}
		}
		time.Sleep(time.Second)
		_, idle, ok := r.take(0)
		if !ok || idle != time.Second || r.len() != 0 {
			t.Errorf("the view in use: found %v, idle for %v, with %d others left", ok, idle, r.len())
		}
	})
}

func TestClosingRegistryClosesItsViewsAndRejectsNewViews(t *testing.T) {
	var r viewRegistry[int, *countedView]
	var registered, taken countedView
	r.add(1, &registered)
	r.add(2, &taken)
	r.take(2)
	if err := r.close(); err != nil {
		t.Fatal(err)
	}
	if r.add(2, &taken) {
		t.Error("a closed registry has accepted a view")
	}
	if registered.closes != 1 || taken.closes != 0 {
		t.Errorf("the registered view was closed %d times and the taken one %d times, want 1 and 0", registered.closes, taken.closes)
	}
}
