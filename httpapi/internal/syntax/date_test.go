package syntax

import (
	"net/http"
	"testing"
	"time"
)

func TestAppendDateMatchesPackageTime(t *testing.T) {
	east := time.FixedZone("east", 5*3600)
	// The step is no round number, so that each digit takes each value. The years reach from -50 to 10,050.
	const step = 9_876_543 // seconds
	for second := int64(-2020 * 365 * 86400); second < 8090*365*86400; second += step {
		at := time.Unix(second, 0).In(east)
		if got, want := string(AppendDate([]byte("x"), at)), "x"+at.UTC().Format(http.TimeFormat); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}
