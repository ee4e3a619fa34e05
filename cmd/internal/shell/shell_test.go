package shell

import (
	"os/exec"
	"slices"
	"testing"

	"pipelinedht/tests/harness"
)

var awkward = []string{"", "café", "it's", "$(echo x)", "a;b", "`id`", `"`, "#1", "~", "*", "[::1]:9876", `\`, `\';echo x;'`, "a  b", "!!", "=ls"}

func TestQuoteIsLiteralInEveryShell(t *testing.T) {
	for _, name := range []string{"sh", "bash", "zsh", "fish"} {
		t.Run(name, func(t *testing.T) {
			harness.Need(t, name)
			line, want := `printf '<%s>'`, ""
			for _, text := range awkward {
				line, want = line+" "+Quote(text), want+"<"+text+">"
			}
			if got, err := exec.Command(name, "-c", line).Output(); err != nil || string(got) != want {
				t.Errorf("%s: got %s, %v, want %s", line, got, err, want)
			}
		})
	}
}

func TestOperandIsNeverParsedAsFlag(t *testing.T) {
	for text, want := range map[string]string{"peer-1.example": "peer-1.example", "--all": "-- --all", "-;": "-- '-;'"} {
		if got := Operand(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestSplit(t *testing.T) {
	for _, c := range []struct {
		line    string
		words   []string
		expands bool
	}{
		{"dht  get ", []string{"dht", "get", ""}, false},
		{`a\ b '' 'c\ "d`, []string{"a b", "", `c\ "d`}, false},
		{`"a\$\n'"b\`, []string{`a$\n'b`}, false},
		{"a \\\n b", []string{"a", "b"}, false},
		{`$A '$B`, []string{"$A", "$B"}, false},
		{`a "$B`, []string{"a", "$B"}, true},
		{`$'a`, []string{"$a"}, true},
	} {
		if got := Split(c.line); !slices.Equal(got.Words, c.words) || got.Expands != c.expands {
			t.Errorf("%s: got %+v, want %q, expands: %t", c.line, got, c.words, c.expands)
		}
	}
}
