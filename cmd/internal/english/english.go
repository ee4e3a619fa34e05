// Package english formats counts, sizes, durations and lists for messages that people read.
package english

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Count returns a number with its noun: "1 replica", "2 replicas".
func Count(n int, singular, plural string) string {
	if n == 1 {
		return "1 " + singular
	}
	return fmt.Sprintf("%d %s", n, plural)
}

// List joins the names of the first few items with commas, and counts the rest: "a, b, 3 more".
func List[T any](items []T, name func(T) string) string {
	const maxNames = 8
	var names []string
	for _, item := range items[:min(len(items), maxNames)] {
		names = append(names, name(item))
	}
	if len(items) > maxNames {
		names = append(names, fmt.Sprintf("%d more", len(items)-maxNames))
	}
	return strings.Join(names, ", ")
}

// Number formats n with thousands separators: 1,024.
func Number(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", Number(n/1000), n%1000)
}

// Duration rounds d to one unit: 40 seconds, 5 minutes, 3 hours.
func Duration(d time.Duration) string {
	switch {
	case d < 90*time.Second:
		return Count(max(1, int(d.Round(time.Second).Seconds())), "second", "seconds")
	case d < 90*time.Minute:
		return Count(int(d.Round(time.Minute).Minutes()), "minute", "minutes")
	}
	return Count(int(d.Round(time.Hour).Hours()), "hour", "hours")
}

// MiB rounds up to whole MiB.
func MiB(bytes int64) string { return Number(int((bytes+1<<20-1)>>20)) + " MiB" }
