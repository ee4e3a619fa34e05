//go:build unix

package memory

import "testing"

// This runs the code for macOS on Linux too.
func TestReplacedPagesAreDiscarded(t *testing.T) { expectDiscarded(t, replacePages) }
