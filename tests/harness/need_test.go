package harness

import (
	"runtime"
	"testing"
)

// outcomeRecorder records whether a test is skipped or fails, without affecting the real test.
type outcomeRecorder struct {
	*testing.T
	outcome string
}

func (rec *outcomeRecorder) Skipf(string, ...any)  { rec.outcome = "skips"; runtime.Goexit() }
func (rec *outcomeRecorder) Fatalf(string, ...any) { rec.outcome = "fails"; runtime.Goexit() }

func TestMissingProgramSkipsTestLocallyButFailsItInCI(t *testing.T) {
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
			rec, done := &outcomeRecorder{T: t, outcome: "runs"}, make(chan struct{})
			go func() {
				defer close(done)
				c.need(rec)
			}()
			if <-done; rec.outcome != want {
				t.Errorf("%s, CI=%q: the test %s, want: it %s", c.name, ci, rec.outcome, want)
			}
		}
	}
}
