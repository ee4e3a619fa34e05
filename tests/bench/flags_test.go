package main

import (
	"fmt"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

func TestFlagsRejectInvalidArguments(t *testing.T) {
	for _, args := range [][]string{
		{"-only", "sleep"}, {"-waiting", "0"}, {"-idle", "0s"}, {"-value", "7"}, {"-keys", "1"}, {"-nodes", "2"}, {"more"},
		{"size", "-only", "requests"}, {"size", "-data", "3"}, {"size", "-data", "NaNGB"}, {"size", "-data", "1kB"}, {"size", "-single-data", "1GB,"},
		{"size", "-rounds", "0"}, {"size", "-time", "0s"}, {"size", "-chain", "0"}, {"size", "-other", "./no-such-program"},
	} {
		if _, _, err := parseCommand(args); err == nil {
			t.Errorf("%q: got no error", args)
		}
	}
}

func TestBenchmarkIsRejectedWhenDiskIsTooSmall(t *testing.T) {
	s, ss, err := parseSizeFlags(nil)
	harness.Must(t, err)
	if err := ss.checkDisk(s.only, 20*gigabyte); !strings.Contains(fmt.Sprint(err), "get needs 30GB of disk") {
		t.Errorf("all parts: got %v", err)
	}
	if err := ss.checkDisk([]string{"backup", "rebuild"}, 20*gigabyte); err != nil {
		t.Errorf("two small parts: got %v", err)
	}
}
