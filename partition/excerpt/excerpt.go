// Package excerpt shortens or escapes a user's text for an error message or a log line.
package excerpt

const maxBytes = 80

// Of returns text, truncated to 80 bytes plus "..." if it is longer.
func Of(text string) string {
	if len(text) > maxBytes {
		return text[:maxBytes] + "..."
	}
	return text
}
