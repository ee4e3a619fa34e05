package reload

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBOMIsStrippedAndUTF16IsRejected(t *testing.T) {
	for stored, want := range map[string]struct{ text, err string }{
		"a\r\nb":                    {"a\r\nb", ""},
		"\uFEFFa":                   {"a", ""},
		"\xff\xfea\x00\r\x00\n\x00": {"", "iconv -f UTF-16 -t UTF-8"},
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := Open(slog.New(slog.DiscardHandler), func(files []File, _ *string) (string, error) { return string(files[0].Text), files[0].Err }, path)
		if want.err != "" {
			if err == nil || !strings.Contains(err.Error(), want.err) {
				t.Errorf("%q: got %v, want %s", stored, err, want.err)
			}
		} else if err != nil || f.Current() != want.text {
			t.Errorf("%q: got %q, %v, want %q", stored, f.Current(), err, want.text)
		}
	}
}
