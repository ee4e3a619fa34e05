package fsm

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestStatusIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		r := c.start(1, withBootstrap)
		if err := r.Up(c.ctx(time.Second)); err != nil {
			t.Fatal(err)
		}
		r2 := c.join(r, 2)
		c.eventually(5*time.Second, "two voters", func() bool { return len(r2.Status().Voters) == 2 })
		time.Sleep(2 * time.Second)
		s := r2.Status()
		if s.State != "follower" || s.Term == 0 || s.Leader == nil || *s.Leader != 1 || s.LastIndex == 0 ||
			s.CommitIndex != s.LastIndex || s.AppliedIndex != s.LastIndex || s.LastContact == nil || *s.LastContact > 500 {
			t.Fatalf("%+v", s)
		}
		slices.Sort(s.Voters)
		if !slices.Equal(s.Voters, ids{1, 2}) || len(s.Nonvoters) != 0 {
			t.Fatalf("%+v", s)
		}
	})
}
