package harness

import (
	"os"
	"testing"
)

func TestClearEnvironmentKeepsOnlyTheTestsOwnVariables(t *testing.T) {
	for name, want := range map[string]bool{"DHT_TOKEN": false, "DHT_CA": false, "DHT_FAILPOINT": true, "DHTTEST_KEEP": true} {
		t.Setenv(name, "x")
		ClearEnvironment()
		if _, isSet := os.LookupEnv(name); isSet != want {
			t.Errorf("%s is set: got %t, want %t", name, isSet, want)
		}
	}
}
