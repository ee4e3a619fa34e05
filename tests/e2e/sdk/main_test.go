//go:build e2e

// Package sdk_test tests the clients for Go, Python and JavaScript.
package sdk_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

const moduleRoot = "../../.." // seen from this directory

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
