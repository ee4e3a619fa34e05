package importfile

import (
	"regexp"
	"strings"
)

// Backslash escapes appear in PostgreSQL and MySQL text exports, Java properties and some dotenv files. These formats
// never give one escape different meanings, so a single set covers them all.

const (
	controlEscapes = "nrtbfv0"
	controls       = "\n\r\t\b\f\v\x00"
	literalEscapes = "\\\"'`$!#:=,;| \t\n" // each stands for itself
	allEscapes     = controlEscapes + literalEscapes + "u"
)

// unicodeEscape matches a \uXXXX escape, or two that form a surrogate pair.
var unicodeEscape = regexp.MustCompile(`^(\\u[dD][89abAB][[:xdigit:]]{2})?\\u[[:xdigit:]]{4}`)

// unescape decodes the escapes whose second character is in known. It keeps other backslashes, and returns their count.
func unescape(text, known string) (decoded string, literalBackslashes int) {
	if !strings.Contains(text, `\`) {
		return text, 0
	}

	var out strings.Builder
	out.Grow(len(text))
	for {
		start := strings.IndexByte(text, '\\')
		if start < 0 {
			out.WriteString(text)
			return out.String(), literalBackslashes
		}

		character, length := firstEscape(text[start:], known)
		if length == 1 {
			literalBackslashes++
		}
		out.WriteString(text[:start])
		out.WriteString(character)
		text = text[start+length:]
	}
}

// firstEscape decodes the escape at the start of text. If it is not a known escape, the backslash is literal.
func firstEscape(text, known string) (character string, length int) {
	if len(text) < 2 || strings.IndexByte(known, text[1]) < 0 {
		return `\`, 1
	}

	control := strings.IndexByte(controlEscapes, text[1])
	if control >= 0 {
		return controls[control : control+1], 2
	}
	if text[1] != 'u' {
		return text[1:2], 2
	}

	escape := unicodeEscape.FindString(text)
	decoded, err := unquote([]byte(`"` + escape + `"`))
	if escape == "" || err != nil {
		return `\`, 1
	}
	return string(decoded), len(escape)
}

// mayBeEscaped reports whether every backslash in text starts a known escape, and decoding them gives a result other
// than plain, the default interpretation.
func mayBeEscaped(text, plain, known string) bool {
	decoded, literalBackslashes := unescape(text, known)
	return literalBackslashes == 0 && decoded != plain
}

// looksEscaped reports whether unquoted text has backslashes, and all of them could start an escape. A final backslash
// qualifies, because it may escape the following separator or line ending.
func looksEscaped(text string) bool {
	return strings.Contains(text, `\`) && mayBeEscaped(text+"\n", text+"\n", allEscapes)
}

// endsInEscape reports whether text ends in a backslash that is not itself escaped.
func endsInEscape(text string) bool {
	backslashes := len(text) - len(strings.TrimRight(text, `\`))
	return backslashes%2 == 1
}
