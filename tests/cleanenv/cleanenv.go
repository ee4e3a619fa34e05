// Package cleanenv removes the caller's DHT_ variables from a test process, because the Go client reads credentials
// such as DHT_TOKEN from the real environment. Tests that use the client import this package for its side effect,
// unless they call harness.Main.
package cleanenv

import "pipelinedht/tests/harness"

func init() { harness.ClearEnvironment() }
