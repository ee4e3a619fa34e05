package harness

import (
	"os"
	"strings"
)

// ClearEnvironment unsets the variables that configure nodes and clients, so that the caller's shell cannot affect a
// test. It keeps DHT_FAILPOINT, with which a test plants a bug in a copy of its own process.
func ClearEnvironment() {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, "DHT_") && name != "DHT_FAILPOINT" {
			os.Unsetenv(name)
		}
	}
}
