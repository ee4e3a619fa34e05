// Package english formats counts and lists for messages that people read.
package english

import (
	"fmt"
	"strings"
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
