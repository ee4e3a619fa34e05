//go:build e2e

// Package auth_test tests secrets, tokens, and TLS between nodes and for clients.
package auth_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
