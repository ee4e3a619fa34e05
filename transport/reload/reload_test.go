package reload

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/harness"
)

// TestOnlyWhatSomebodyHasTakenAwayIsGone tells a file that is gone from one that the system cannot read now.
func TestOnlyWhatSomebodyHasTakenAwayIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "file")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(os.WriteFile(path, []byte("first"), 0o600))
		var log strings.Builder
		f, err := Open(slog.New(slog.NewTextHandler(&log, nil)), func(files []File, _ *string) (string, error) {
			if text := string(files[0].Text); text != "" {
				return text, nil
			}
			return "", files[0].Fault(0, errors.Join(files[0].Err, errors.New("nothing is there")))
		}, path)
		must(err)
		expect := func(what, want, fault string) {
			t.Helper()
			time.Sleep(2 * time.Second) // of the simulated clock
			got, err := f.Current(), f.Fault()
			if got != want || (err == nil) != (fault == "") || err != nil && !strings.Contains(err.Error(), fault) {
				t.Errorf("%s: got %q, %v, want %q, %q", what, got, err, want, fault)
			}
		}
		must(os.Remove(path))
		must(os.Symlink(path, path)) // the system says that there are too many links
		expect("it cannot be read now", "first", "too many")
		must(os.Remove(path))
		expect("it is gone", "", "nothing is there")
		must(os.WriteFile(path, []byte("second"), 0o600))
		expect("it is there again", "second", "")
		if _, after, told := strings.Cut(log.String(), "nothing is there"); !told || !strings.Contains(after, "the changed file is valid again") {
			t.Errorf("the log ends with a fault that is mended:\n%s", log.String())
		}
	})
}

func TestAFileIsReadAsWindowsSavesIt(t *testing.T) {
	for stored, want := range map[string]struct{ text, fault string }{
		"a\r\nb":                    {"a\r\nb", ""},
		"\uFEFFa":                   {"a", ""},
		"\xff\xfea\x00\r\x00\n\x00": {"", "iconv -f UTF-16 -t UTF-8"},
	} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		f, err := Open(slog.New(slog.DiscardHandler), func(files []File, _ *string) (string, error) { return string(files[0].Text), files[0].Err }, path)
		if want.fault != "" {
			if err == nil || !strings.Contains(err.Error(), want.fault) {
				t.Errorf("%q: got %v, want %s", stored, err, want.fault)
			}
		} else if err != nil || f.Current() != want.text {
			t.Errorf("%q: got %q, %v, want %q", stored, f.Current(), err, want.text)
		}
	}
}

// pem.Decode skips a damaged certificate without an error. That must be told, and not look like a removal.
func TestADamagedCertificateIsAFault(t *testing.T) {
	first := string(harness.NewCA(t).Read("ca.crt"))
	second := string(harness.NewCA(t).Read("ca.crt"))
	lines := strings.Count(first, "\n")
	const begin, end = "-----BEGIN CERTIFICATE-----\n", "-----END CERTIFICATE-----\n"
	for what, c := range map[string]struct {
		text  string
		count int // certificates that can be read
		line  int // of the fault; 0: none
	}{
		"two certificates":      {"of the north\n" + first + "\n" + second, 2, 0},
		"a wrong character":     {strings.Replace(first, begin, begin+"!", 1) + second, 1, 1},
		"no end":                {strings.Replace(first, end, "", 1) + second, 1, 1},
		"no beginning":          {strings.Replace(first, begin, "", 1) + second, 1, lines - 1},
		"the second is damaged": {first + strings.Replace(second, begin, begin+"!", 1), 1, lines + 1},
	} {
		f := File{Path: "ca.crt", Text: []byte(c.text)}
		all, err := f.Certificates()
		var fault *Fault
		line := 0
		if errors.As(err, &fault) {
			line = fault.Line
		}
		if len(all) != c.count || line != c.line || (err == nil) != (c.line == 0) {
			t.Errorf("%s: got %d certificates, %v, want %d, and a fault in line %d", what, len(all), err, c.count, c.line)
		}
	}
}
