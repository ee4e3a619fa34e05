//go:build e2e

// Package browser_test tests the console, and what pages of other sites can do, in Chromium.
package browser_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
