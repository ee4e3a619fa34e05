//go:build e2e

// Package http_test tests the HTTP API across real nodes. Invalid input is tested in package httpapi.
package http_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
