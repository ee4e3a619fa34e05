package main

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
)

// timeout and others send a signal twice. A command that is clearing away must not be ended by that.
func TestDuplicateSignalInterruptsOnce(t *testing.T) {
	other := make(chan os.Signal, 1)
	signal.Notify(other, syscall.SIGUSR1)
	defer signal.Stop(other)
	ctx, stop := interruptible(t.Context())
	for range 2 {
		for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGUSR1} {
			if err := syscall.Kill(os.Getpid(), s); err != nil {
				t.Fatal(err)
			}
		}
		<-other // signals come in the order of their numbers, so SIGINT has come, too
		<-ctx.Done()
		stop()
	}
}
