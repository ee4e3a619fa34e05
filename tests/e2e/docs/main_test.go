//go:build e2e

// Package docs_test tests the manual: it runs the examples, and compares the tables with a node.
package docs_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

const moduleRoot = "../../.." // seen from this directory

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
