//go:build e2e

// Package compat_test tests this release against earlier ones: their data, fields and metrics, and upgrades.
package compat_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
