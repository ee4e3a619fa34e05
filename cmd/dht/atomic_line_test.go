package main

import (
	"strings"
	"testing"
)

func TestTransactionLineWithOnlyAnETagIsRejected(t *testing.T) {
	for line, rejected := range map[string]bool{
		`{"key":"k","value":"v","etag":"\"7\""}`:                true,
		`{"op":"delete","key":"k","etag":""}`:                   true,
		`{"key":"k","value":"v","etag":"\"7\"","if-match":"7"}`: false,
		`{"op":"get","key":"k","etag":"\"7\""}`:                 false,
	} {
		_, err := parseTransactionLine([]byte(line))
		if (err != nil) != rejected || rejected && !strings.Contains(err.Error(), "if-match") {
			t.Errorf("%s: got %v", line, err)
		}
	}
}
