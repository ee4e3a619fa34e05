package frame

import (
	"net/http"
	"net/textproto"
	"strings"
)

// MaxFields limits the header fields in a frame, because a parsed field uses far more memory than its encoding.
const MaxFields = 32

// AppendField appends a line "name:value" for each value. As in net/http, a line break becomes a space.
func AppendField(head []byte, name string, values ...string) []byte {
	for _, value := range values {
		if !IsValidValue(value) {
			value = lineBreaks.Replace(value)
		}
		head = append(head, name...)
		head = append(head, ':')
		head = append(head, value...)
		head = append(head, '\n')
	}
	return head
}

var lineBreaks = strings.NewReplacer("\n", " ", "\r", " ")

// ParseFields parses text, the part of a frame's head after the first line, into header. It normalizes names and values
// as net/http does.
func ParseFields(header http.Header, text string) error {
	count := strings.Count(text, "\n")
	if count > MaxFields {
		return ErrMalformed
	}

	values := make([]string, count) // one backing array for all the value slices
	for i := 0; text != ""; i++ {
		line, rest, isWhole := strings.Cut(text, "\n")
		name, value, hasValue := strings.Cut(line, ":")
		name = canonicalName(name)
		if !isWhole || !hasValue || name == "" || !IsValidValue(value) {
			return ErrMalformed
		}
		text = rest

		values[i] = textproto.TrimString(value)
		if header[name] == nil {
			header[name] = values[i : i+1 : i+1]
		} else {
			header[name] = append(header[name], values[i])
		}
	}
	return nil
}

// canonicalName returns the canonical form of a header name, or "" if the name is invalid. The most common response
// headers are special-cased for speed.
func canonicalName(name string) string {
	switch name {
	case "DHT-Served-By":
		return "Dht-Served-By"
	case "DHT-Cluster":
		return "Dht-Cluster"
	case "ETag":
		return "Etag"
	case "Content-Type":
		return name
	}

	if !IsValidName(name) {
		return ""
	}
	return textproto.CanonicalMIMEHeaderKey(name)
}

// IsValidName reports whether a field of a frame may have this name.
func IsValidName(name string) bool {
	for _, c := range []byte(name) {
		isLetter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		isDigit := c >= '0' && c <= '9'
		if !isLetter && !isDigit && c != '-' {
			return false
		}
	}
	return name != ""
}

// IsValidValue reports whether HTTP allows a field to have this value.
func IsValidValue(value string) bool {
	for _, c := range []byte(value) {
		if (c < ' ' && c != '\t') || c == 0x7f {
			return false
		}
	}
	return true
}
