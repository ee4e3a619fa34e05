package main

import "testing"

func TestFlagsRejectInvalidArguments(t *testing.T) {
	for _, args := range [][]string{
		{"-only", "sleep"}, {"-rounds", "0"}, {"-time", "0s"}, {"-value", "7"}, {"-keys", "1"}, {"-nodes", "2"}, {"more"},
		{"size", "-only", "requests"}, {"size", "-data", "3"}, {"size", "-data", "NaNGB"}, {"size", "-data", "1kB"}, {"size", "-single-data", "1GB,"},
		{"size", "-writes", "0"}, {"size", "-operator-value", "1GB"}, {"size", "-other", "./no-such-program"},
	} {
		if _, _, err := parseCommand(args); err == nil {
			t.Errorf("%q: got no error", args)
		}
	}
}
