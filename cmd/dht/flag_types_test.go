package main

import (
	"testing"
	"time"
)

func TestTTLFlagHasHeaderSyntax(t *testing.T) {
	for text, want := range map[string]time.Duration{"30": 30 * time.Second, "90m": 90 * time.Minute, "7d": 7 * 24 * time.Hour} {
		var ttl ttlFlag
		if err := ttl.Set(text); err != nil || time.Duration(ttl) != want {
			t.Errorf("%q: got %v, %v, want %v", text, &ttl, err, want)
		}
	}
}

func TestSizeFlag(t *testing.T) {
	for text, want := range map[string]int{"0": 0, "1": 1, "4096": 4096, "4KiB": 4096, "4k": 4096, "4K": 4096, "16m": 16 << 20, "16MiB": 16 << 20, "1GiB": 1 << 30, "1024GiB": 1 << 40,
		"512B": 512, "1 KiB": 1024, "16Mi": 16 << 20, "16mib": 16 << 20, "2T": 2 << 40} {
		var s sizeFlag
		if err := s.Set(text); err != nil || int(s) != want {
			t.Errorf("%q: got %d, %v, want %d", text, s, err, want)
		}
		var again sizeFlag
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("%q is written as %q, which reads as %d, %v", text, s.String(), again, err)
		}
	}
	for _, text := range []string{"", "KiB", "-1", "1.5MiB", "1MB", "64KB", "1M/s", "1025TiB", "99999999999999999999"} {
		var s sizeFlag
		if err := s.Set(text); err == nil {
			t.Errorf("%q: got %d, want an error", text, s)
		}
	}
}

func TestTimesNeedNoUnit(t *testing.T) {
	for text, want := range map[string]time.Duration{"5": 5 * time.Second, "0": 0, "0.5": time.Second / 2, "2m": 2 * time.Minute, "1d": 24 * time.Hour} {
		for command, flag := range map[string]string{"lock": "ttl", "get": "wait", "put": "timeout", "bench": "time", "verify": "time"} {
			cmd, _, _ := (&program{}).root().Find([]string{command})
			if err := cmd.Flags().Set(flag, text); err != nil || cmd.Flags().Lookup(flag).Value.String() != want.String() {
				t.Errorf("dht %s --%s %s: got %v, %v, want %v", command, flag, text, cmd.Flags().Lookup(flag).Value, err, want)
			}
		}
	}
}

func TestLeadingZeroIsNotOctal(t *testing.T) {
	for text, want := range map[string]string{"010": "10", "09": "9", "-010": "-10", "0": "0", "00": "0", "100": "100", "0x10": "16"} {
		flags := addCommand(&program{}).Flags()
		if err := flags.Set("max", text); err != nil || flags.Lookup("max").Value.String() != want {
			t.Errorf("--max %s: got %v, %v, want %s", text, flags.Lookup("max").Value, err, want)
		}
	}
}
