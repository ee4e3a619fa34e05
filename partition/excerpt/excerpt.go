// Package excerpt shortens a user's text so that it fits into an error message.
//
// It is implementation, not a public API.
package excerpt

const maxBytes = 80

// Of returns text, truncated to 80 bytes plus "..." if it is longer.
func Of(text string) string {
	if len(text) > maxBytes {
		return text[:maxBytes] + "..."
	}
	return text
}
