//go:build unix

package cli

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
)

// timeout(1) and others send a signal twice. The duplicate must not kill a command during its cleanup.
func TestDuplicateSignalInterruptsOnce(t *testing.T) {
	other := make(chan os.Signal, 1)
	signal.Notify(other, syscall.SIGUSR1)
	defer signal.Stop(other)
	ctx, stop := Interruptible(t.Context())
	for range 2 {
		for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGUSR1} {
			if err := syscall.Kill(os.Getpid(), s); err != nil {
				t.Fatal(err)
			}
		}
		<-other // signals are delivered in numerical order, so SIGINT has arrived too
		<-ctx.Done()
		stop()
	}
}

// Closing the terminal must not leave a partial backup file or a bucket lock behind.
func TestSIGHUPInterruptsCommand(t *testing.T) {
	ctx, stop := Interruptible(t.Context())
	defer stop()

	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}

	<-ctx.Done()
}
