package harness

import (
	"os"
	"os/signal"
	"strings"
	"syscall"
)

// ClearEnvironment unsets the variables that configure nodes and clients, so that the caller's shell cannot affect a
// test. It keeps DHT_FAILPOINT, with which a test plants a bug in a copy of its own process.
//
// It also cancels an inherited "ignore" of SIGINT and SIGHUP, as under nohup or a script's "&", because dht would keep it.
func ClearEnvironment() {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, "DHT_") && name != "DHT_FAILPOINT" {
			os.Unsetenv(name)
		}
	}

	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s) // this process still survives the signal
		}
	}
}
