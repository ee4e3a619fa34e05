package shell

import (
	"os/exec"
	"testing"

	"pipelinedht/tests/harness"
)

// quotableOnWindows is text that cmd.exe, PowerShell and Git Bash all read literally inside double quotes.
var quotableOnWindows = []string{
	"", "app.v1=x/", "it's", "a  b", "a&b", "a|b", "a>b", "^", "(a)", "a;b", "a,b", "#1", "~", "*", "[::1]:9876", "@a", "-a.b", `C:\my backups`,
}

func TestQuoteForWindowsUsesDoubleQuotes(t *testing.T) {
	for _, text := range quotableOnWindows {
		if got, want := quoteForWindows(text, true), `"`+text+`"`; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := quoteForWindows("users/é@7", true); got != "users/é@7" {
		t.Errorf("got %s, want users/é@7 without quotes", got)
	}
}

func TestQuoteForWindowsOmitsTextThatAShellWouldInterpret(t *testing.T) {
	for _, text := range []string{`a"&b`, "a“b", "a”b", "a„b", "$(a)", "`a`", "%PATH%", "!a!", "a\nb", `a\\b`, `a\`} {
		if got := quoteForWindows(text, true); got != unquotable {
			t.Errorf("%q: got %s, want %s", text, got, unquotable)
		}
	}
}

func TestQuoteForWindowsFallsBackToSingleQuotesOutsideCmd(t *testing.T) {
	for text, want := range map[string]string{
		"$(a)": "'$(a)'", "100%": "'100%'", `\\host\share`: `'\\host\share'`, "a&b": `"a&b"`, "$it's": unquotable, "$it’s": unquotable,
	} {
		if got := quoteForWindows(text, false); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestBashRejectsPlaceholderForUnquotableText(t *testing.T) {
	harness.Need(t, "bash")
	for _, line := range []string{"echo " + unquotable, "echo " + unquotable + " --exact"} {
		bash := exec.Command("bash", "-c", line)
		bash.Dir = t.TempDir()
		if err := bash.Run(); err == nil {
			t.Errorf("%s: the command ran, want an error", line)
		}
	}
}
