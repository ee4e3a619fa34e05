package importfile

import (
	"regexp"
	"strings"
)

// PostgreSQL's and MySQL's text exports, Java's properties and some dotenv libraries write backslash escapes. They
// agree on the meaning of those that they share, so one table serves all.

const (
	controlEscapes = "nrtbfv0"
	controls       = "\n\r\t\b\f\v\x00"
	literalEscapes = "\\\"'`$!#:=,;| \t\n" // each stands for itself
	allEscapes     = controlEscapes + literalEscapes + "u"
)

// unicodeEscape is one character, which may be a surrogate pair.
var unicodeEscape = regexp.MustCompile(`^(\\u[dD][89abAB][[:xdigit:]]{2})?\\u[[:xdigit:]]{4}`)

// unescape decodes the escapes whose second character is in known. Other backslashes stay, and are counted in strays.
func unescape(text, known string) (decoded string, strays int) {
	if !strings.Contains(text, `\`) {
		return text, 0
	}

	var out strings.Builder
	out.Grow(len(text))
	for {
		start := strings.IndexByte(text, '\\')
		if start < 0 {
			out.WriteString(text)
			return out.String(), strays
		}

		character, length := firstEscape(text[start:], known)
		if length == 1 {
			strays++
		}
		out.WriteString(text[:start])
		out.WriteString(character)
		text = text[start+length:]
	}
}

// firstEscape decodes the escape at the start of text. A backslash that starts none stands for itself.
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

// mayBeEscaped reports whether text has a second reading besides plain: each backslash in it starts a known escape.
func mayBeEscaped(text, plain, known string) bool {
	decoded, strays := unescape(text, known)
	return strays == 0 && decoded != plain
}

// looksEscaped is mayBeEscaped for an unquoted text. The separator or line end after it can be escaped, too.
func looksEscaped(text string) bool {
	return strings.Contains(text, `\`) && mayBeEscaped(text+"\n", text+"\n", allEscapes)
}

// endsInEscape reports whether text ends in a backslash that is not itself escaped.
func endsInEscape(text string) bool {
	backslashes := len(text) - len(strings.TrimRight(text, `\`))
	return backslashes%2 == 1
}
