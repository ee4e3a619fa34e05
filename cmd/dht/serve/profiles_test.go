package serve

import (
	"net/http/httptest"
	"testing"
)

func TestProfilesLeaveOutCommandLine(t *testing.T) {
	profiles := enableProfiles()
	for name, want := range map[string]int{"": 200, "heap": 200, "goroutine": 200, "cmdline": 404} {
		w := httptest.NewRecorder()
		profiles.ServeHTTP(w, httptest.NewRequest("GET", "/debug/pprof/"+name, nil))

		if w.Code != want {
			t.Errorf("%q: got %d, want %d", name, w.Code, want)
		}
	}
}
