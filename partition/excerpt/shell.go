package excerpt

import (
	"fmt"
	"strings"
)

// ForShell percent-encodes a key so that it can be pasted, without quotes, into a command such as "dht get --encoded".
// url.PathEscape is not enough: it keeps "$", "&" and "~", which a shell interprets, and a leading "-", which starts a flag.
func ForShell(key []byte) string {
	var text []byte
	for i, c := range key {
		isAlphanumeric := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		isSafePunctuation := strings.IndexByte("/._:", c) >= 0 || (c == '-' && i > 0)
		if isAlphanumeric || isSafePunctuation {
			text = append(text, c)
		} else {
			text = fmt.Appendf(text, "%%%02X", c)
		}
	}
	return string(text)
}
