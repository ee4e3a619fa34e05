package harness

import (
	"runtime"
	"testing"
)

// ending records how a test ends.
type ending struct {
	*testing.T
	how string
}

func (e *ending) Skipf(string, ...any)  { e.how = "skips"; runtime.Goexit() }
func (e *ending) Fatalf(string, ...any) { e.how = "fails"; runtime.Goexit() }

func TestAMissingProgramFailsOnlyInCI(t *testing.T) {
	for _, c := range []struct {
		name          string
		need          func(Skipper)
		locally, inCI string
	}{
		{"installed", func(t Skipper) { Need(t, "sh") }, "runs", "runs"},
		{"missing", func(t Skipper) { Need(t, "sh", "no-such-program") }, "skips", "fails"},
		{"permitted", func(t Skipper) { NeedPermission(t, "succeed", "true") }, "runs", "runs"},
		{"forbidden", func(t Skipper) { NeedPermission(t, "succeed", "false") }, "skips", "skips"},
		{"missing probe", func(t Skipper) { NeedPermission(t, "succeed", "no-such-program") }, "skips", "fails"},
	} {
		for ci, want := range map[string]string{"": c.locally, "1": c.inCI} {
			t.Setenv("CI", ci)
			e, done := &ending{T: t, how: "runs"}, make(chan struct{})
			go func() {
				defer close(done)
				c.need(e)
			}()
			if <-done; e.how != want {
				t.Errorf("%s, CI=%q: the test %s, want: it %s", c.name, ci, e.how, want)
			}
		}
	}
}
