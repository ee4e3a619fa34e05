//go:build e2e

package sdk_test

import "testing"

// The script brings its own fake nodes and clocks.
func TestJavaScriptCacheSuitePasses(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), nil, "cache_test.mjs")
}
