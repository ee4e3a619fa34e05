// Package term handles a terminal: it detects one, escapes untrusted text for it, wraps prose, shows progress and
// reads single keys.
package term
