// Package term handles a terminal: it detects one, escapes untrusted text for it, wraps prose and shows progress.
package term
