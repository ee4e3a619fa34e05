package cli

import "testing"

func TestSizeFlag(t *testing.T) {
	for text, want := range map[string]int{"0": 0, "1": 1, "4096": 4096, "4KiB": 4096, "4k": 4096, "4K": 4096, "16m": 16 << 20, "16MiB": 16 << 20, "1GiB": 1 << 30, "1024GiB": 1 << 40,
		"512B": 512, "1 KiB": 1024, "16Mi": 16 << 20, "16mib": 16 << 20, "2T": 2 << 40} {
		var s SizeFlag
		if err := s.Set(text); err != nil || int(s) != want {
			t.Errorf("%q: got %d, %v, want %d", text, s, err, want)
		}
		var again SizeFlag
		if err := again.Set(s.String()); err != nil || again != s {
			t.Errorf("%q is written as %q, which reads as %d, %v", text, s.String(), again, err)
		}
	}
	for _, text := range []string{"", "KiB", "-1", "1.5MiB", "1MB", "64KB", "1M/s", "1025TiB", "99999999999999999999"} {
		var s SizeFlag
		if err := s.Set(text); err == nil {
			t.Errorf("%q: got %d, want an error", text, s)
		}
	}
}
