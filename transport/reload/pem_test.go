package reload

import (
	"errors"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// pem.Decode skips a damaged certificate without an error. That must be reported, and not look like a removal.
func TestCorruptPEMBlockIsReportedWithItsLineNumber(t *testing.T) {
	first := string(harness.NewCA(t).Read("ca.crt"))
	second := string(harness.NewCA(t).Read("ca.crt"))
	lines := strings.Count(first, "\n")
	const begin, end = "-----BEGIN CERTIFICATE-----\n", "-----END CERTIFICATE-----\n"

	for what, c := range map[string]struct {
		text  string
		count int // valid certificates
		line  int // of the error; 0: none
	}{
		"two certificates":      {"of the north\n" + first + "\n" + second, 2, 0},
		"a wrong character":     {strings.Replace(first, begin, begin+"!", 1) + second, 1, 1},
		"no end":                {strings.Replace(first, end, "", 1) + second, 1, 1},
		"no beginning":          {strings.Replace(first, begin, "", 1) + second, 1, lines - 1},
		"the second is damaged": {first + strings.Replace(second, begin, begin+"!", 1), 1, lines + 1},
	} {
		f := File{Path: "ca.crt", Text: []byte(c.text)}
		all, err := f.Certificates()
		line := 0
		if fault, ok := errors.AsType[*FileError](err); ok {
			line = fault.Line
		}
		if len(all) != c.count || line != c.line || (err == nil) != (c.line == 0) {
			t.Errorf("%s: got %d certificates, %v, want %d, and an error in line %d", what, len(all), err, c.count, c.line)
		}
	}
}
