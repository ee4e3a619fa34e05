// Package shell quotes text for a shell, and splits a partly typed command line. Keys and node names are untrusted, so
// a shell must never interpret any part of them as syntax.
//
// The package never expands or runs anything.
package shell

import (
	"os"
	"runtime"
	"strings"
	"unicode"
)

// IsPlain reports whether every shell reads word literally without quotes.
func IsPlain(word string) bool { return word != "" && !strings.ContainsFunc(word, isSpecial) }

func isSpecial(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("._-/:@+", r)
}

// Quote returns text as one word for sh, bash, zsh and fish, or on Windows for the shells there.
func Quote(text string) string {
	if runtime.GOOS == "windows" {
		// cmd.exe sets PROMPT, and Git Bash sets MSYSTEM. A shell that either has started inherits the variable.
		mayBeCmd := os.Getenv("PROMPT") != ""
		if mayBeCmd || os.Getenv("MSYSTEM") == "" {
			return quoteForWindows(text, mayBeCmd)
		}
	}
	if IsPlain(text) {
		return text
	}
	// Put backslashes outside the quotes, because fish treats a backslash as an escape even inside single quotes.
	return "'" + strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`).Replace(text) + "'"
}

// unquotable stands for text that the user must quote. If it is pasted as it is, the shell rejects the command.
const unquotable = "<the text, quoted for your shell>"

// quoteForWindows returns text as one word for PowerShell and Git Bash, and for cmd.exe too if mayBeCmd is set. They
// share no escape character, and cmd.exe knows only double quotes, so some text cannot be quoted.
func quoteForWindows(text string, mayBeCmd bool) string {
	switch {
	case IsPlain(text) && text[0] != '@' && text[0] != '-': // PowerShell expands @a, and splits -a.b
		return text
	case strings.Contains(text, `"`), strings.ContainsFunc(text, unicode.IsControl), strings.HasSuffix(text, `\`):
		return unquotable // PowerShell does not pass these on intact
	case !strings.ContainsAny(text, "“”„$`%!") && !strings.Contains(text, `\\`):
		return `"` + text + `"`
	case !mayBeCmd && !strings.ContainsAny(text, "'‘’‚‛"):
		return "'" + text + "'"
	}
	return unquotable
}

// Operand is Quote for the last operand of a command. It puts "--" before text that would look like a flag.
func Operand(text string) string {
	if strings.HasPrefix(text, "-") {
		return "-- " + Quote(text)
	}
	return Quote(text)
}

// Line is the start of a command line of bash or zsh, up to the cursor.
type Line struct {
	Words []string // without their quotes; the last one is being typed, and may be empty
	// Expands means that the shell would expand a part of the last word, so its value is not known.
	Expands bool

	quote byte // the quote character that is open at the cursor, or 0
}

// Split reads a command line up to the cursor.
func Split(text string) Line {
	var l Line
	var word []byte
	inWord := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case l.quote == 0 && strings.IndexByte(" \t\n", c) >= 0:
			if inWord {
				l.Words = append(l.Words, string(word))
			}
			word = nil
			inWord = false
			l.Expands = false
			continue
		case l.quote != 0 && c == l.quote:
			l.quote = 0
		case l.quote == '\'':
			word = append(word, c)
		case l.quote == 0 && (c == '\'' || c == '"'):
			l.quote = c
		case c == '\\' && i+1 == len(text): // an escape that is not finished yet
		case c == '\\' && text[i+1] == '\n': // a line continuation
			i++
			continue
		case c == '\\' && (l.quote == 0 || strings.IndexByte("$`\"\\", text[i+1]) >= 0):
			i++
			word = append(word, text[i])
		default:
			l.Expands = l.Expands || c == '$' || c == '`'
			word = append(word, c)
		}
		inWord = true
	}

	l.Words = append(l.Words, string(word))
	return l
}

// Last returns the word that is being typed.
func (l Line) Last() string { return l.Words[len(l.Words)-1] }

// Continue returns what bash's readline must insert after l to append text to the last word.
//
// With several candidates readline inserts their common prefix. So each character is quoted by itself, and every
// prefix of the result is as safe as the whole.
func (l Line) Continue(text string) string {
	if l.quote == 0 {
		var quoted strings.Builder
		for _, r := range text {
			if r <= unicode.MaxASCII && isSpecial(r) {
				quoted.WriteByte('\\')
			}
			quoted.WriteRune(r)
		}
		return quoted.String()
	}

	escapes := []string{`'`, `'\''`}
	if l.quote == '"' {
		escapes = []string{`"`, `\"`, `\`, `\\`, "$", `\$`, "`", "\\`", "!", `"\!"`}
	}
	quoted := strings.NewReplacer(escapes...).Replace(text)
	quote := string(l.quote)

	// Readline merges a leading quote with the open quote, and treats a trailing quote as the closing quote, so double
	// them.
	if strings.HasSuffix(quoted, quote) {
		quoted += quote
	}
	if strings.HasPrefix(quoted, quote) {
		quoted = quote + quoted
	}
	return quoted
}
