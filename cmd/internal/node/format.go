package node

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// formatCount formats n with thousands separators: 1,024.
func formatCount(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", formatCount(n/1000), n%1000)
}

// formatNames lists the names of the first few nodes, and counts the rest.
func formatNames(nodes []NodeStatus) string {
	const shown = 8
	var names []string
	for _, n := range nodes[:min(len(nodes), shown)] {
		names = append(names, n.Name)
	}
	if more := len(nodes) - shown; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return strings.Join(names, ", ")
}

// formatDuration rounds d to one unit: 40 seconds, 5 minutes, 3 hours.
func formatDuration(d time.Duration) string {
	switch {
	case d < 90*time.Second:
		return english.Count(max(1, int(d.Round(time.Second).Seconds())), "second", "seconds")
	case d < 90*time.Minute:
		return english.Count(int(d.Round(time.Minute).Minutes()), "minute", "minutes")
	}
	return english.Count(int(d.Round(time.Hour).Hours()), "hour", "hours")
}

// formatMiB rounds up to whole MiB.
func formatMiB(bytes int64) string { return formatCount(int((bytes+1<<20-1)>>20)) + " MiB" }

// reasonOf returns the text of err without the prefix that names its kind.
func reasonOf(err error) string {
	text := strings.TrimPrefix(err.Error(), partition.ErrUnavailable.Error()+": ")
	return strings.TrimPrefix(text, admin.ErrConflict.Error()+": ")
}
