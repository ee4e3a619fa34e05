package cli

import "testing"

func TestClosestName(t *testing.T) {
	names := []string{"get", "del", "status", "restore"}
	for typed, want := range map[string]string{
		"gte": "get", "GET": "get", "dl": "del", "dell": "del", "stat": "status", "statsu": "status", "rsetor": "restore",
		"": "", "x": "", "repl": "", "delay": "", "remove": "",
	} {
		got := closestName(typed, names)
		if got != want {
			t.Errorf("%q: got %q, want %q", typed, got, want)
		}
	}
}
