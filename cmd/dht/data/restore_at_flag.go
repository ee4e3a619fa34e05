package data

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"pipelinedht/httpapi"
)

// timeOrAgeFlag is the value of --at: an RFC 3339 time, an age such as 10m, or "latest". The time is zero for "latest",
// and if the flag is absent.
type timeOrAgeFlag struct {
	time.Time
	text string
}

func (m *timeOrAgeFlag) isGiven() bool { return m.text != "" }

// String implements pflag.Value.
func (m *timeOrAgeFlag) String() string { return m.text }

// Type implements pflag.Value.
func (m *timeOrAgeFlag) Type() string { return "time" }

// Set implements pflag.Value.
func (m *timeOrAgeFlag) Set(text string) (err error) {
	*m = timeOrAgeFlag{text: text}
	if text == "latest" {
		return nil
	}
	m.Time, err = parseTimeOrAge(text, time.Now())
	return err
}

// parseTimeOrAge parses a time or an age. It rejects ambiguous input, such as a bare number or a time without a zone,
// because a wrong guess would restore the wrong data.
func parseTimeOrAge(text string, now time.Time) (time.Time, error) {
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		return time.Time{}, errors.New("a plain number is ambiguous: write a time, such as 2026-12-26T14:05:00Z, " +
			"or an age with its unit, such as 10m")
	}

	if age, err := time.ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	if days, err := httpapi.ParseTTL(text); err == nil {
		return now.Add(-days), nil
	}

	text = strings.Replace(text, " ", "T", 1)
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} {
		if at, err := time.Parse(layout+"Z07:00", text); err == nil && !at.IsZero() {
			return at, nil
		}
		if local, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return time.Time{}, fmt.Errorf("the time zone is missing: write %sZ for UTC, or %[1]s%s for local time", text, local.Format("-07:00"))
		}
	}

	return time.Time{}, errors.New("give a time such as 2026-12-26T14:05:00Z, an age such as 10m, 2h or 7d, or the word latest")
}
