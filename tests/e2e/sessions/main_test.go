//go:build e2e

// Package sessions_test runs Django and Express sites on the installed client packages, with the code of
// docs/guides/sessions.md.
package sessions_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
