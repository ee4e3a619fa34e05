// Package term detects terminals, escapes untrusted text for them, wraps prose, shows progress and reads key presses.
package term
