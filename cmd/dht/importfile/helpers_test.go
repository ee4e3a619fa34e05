package importfile

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// describe reads a source, and returns a line for each row, failure and note, and for the error that ends it.
func describe(o Options, open func(Options) (*Source, error)) string {
	var out strings.Builder
	o.Note = func(text string) { fmt.Fprintf(&out, "note: %s\n", text) }
	s, err := open(o)
	if err != nil {
		return fmt.Sprintf("refused: %v\n", err)
	}
	defer s.Close()
	err = s.Each(func(row Row) error {
		switch {
		case row.Err != nil:
			fmt.Fprintf(&out, "failed: %v: %v\n", row.Position, row.Err)
		case row.Op.TTL != 0:
			fmt.Fprintf(&out, "%s=%s for %v\n", row.Op.Key, row.Op.Value, row.Op.TTL)
		default:
			fmt.Fprintf(&out, "%s=%s\n", row.Op.Key, row.Op.Value)
		}
		return nil
	})
	if err != nil {
		fmt.Fprintf(&out, "stopped: %v\n", err)
	}
	return out.String()
}

func read(text string, o Options) string {
	return describe(o, func(o Options) (*Source, error) { return Open(strings.NewReader(text), o) })
}

// example is a file, and what describe should return for it. In want, "…" stands for any text within a line.
type example struct {
	text    string
	options Options
	want    string
}

var byID = Options{Key: "id"}

func check(t *testing.T, examples map[string]example) {
	t.Helper()
	for what, e := range examples {
		expect(t, what, read(e.text, e.options), e.want)
	}
}

func expect(t *testing.T, what, got, want string) {
	t.Helper()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*") + "\n?$"
	if !regexp.MustCompile(pattern).MatchString(got) {
		t.Errorf("%s: got\n%.1000s\nwant\n%.1000s", what, got, want)
	}
}
