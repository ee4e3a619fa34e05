package data

import (
	"strings"
	"testing"
	"time"
)

func TestAtFlagRejectsAmbiguousTimes(t *testing.T) {
	now := time.Date(2026, 12, 26, 15, 0, 0, 0, time.FixedZone("CET", 3600))
	for text, want := range map[string]string{
		"10m":                      "2026-12-26T13:50:00Z",
		"0s":                       "2026-12-26T14:00:00Z",
		"2d":                       "2026-12-24T14:00:00Z",
		"2026-12-26T12:05:00.123Z": "2026-12-26T12:05:00.123Z",
		"2026-12-26 12:05+02:00":   "2026-12-26T10:05:00Z",
		"2026-12-26 12:05":         "the time zone is missing: write 2026-12-26T12:05Z for UTC, or 2026-12-26T12:05+01:00 for local time",
		"1405":                     "a plain number is ambiguous",
		"2026-12-26":               "give a time such as",
		"-10m":                     "give a time such as",
		"":                         "give a time such as",
		"0001-01-01T00:00:00Z":     "give a time such as", // it would stand for the last point
	} {
		at, err := parseTimeOrAge(text, now)
		got := at.UTC().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
