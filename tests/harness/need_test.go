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

func TestMissingProgramFailsTestOnlyInStrictMode(t *testing.T) {
	t.Setenv("CI", "true")
	for _, c := range []struct {
		name              string
		need              func(Skipper)
		usually, ifStrict string
	}{
		{"installed", func(t Skipper) { Need(t, "sh") }, "runs", "runs"},
		{"missing", func(t Skipper) { Need(t, "sh", "no-such-program") }, "skips", "fails"},
		{"permitted", func(t Skipper) { NeedPermission(t, "succeed", "true") }, "runs", "runs"},
		{"forbidden", func(t Skipper) { NeedPermission(t, "succeed", "false") }, "skips", "skips"},
		{"missing probe", func(t Skipper) { NeedPermission(t, "succeed", "no-such-program") }, "skips", "fails"},
	} {
		for strict, want := range map[string]string{"": c.usually, "1": c.ifStrict} {
			t.Setenv("DHTTEST_STRICT", strict)
			rec, done := &outcomeRecorder{T: t, outcome: "runs"}, make(chan struct{})
			go func() {
				defer close(done)
				c.need(rec)
			}()
			if <-done; rec.outcome != want {
				t.Errorf("%s, DHTTEST_STRICT=%q: the test %s, want: it %s", c.name, strict, rec.outcome, want)
			}
		}
	}
}
