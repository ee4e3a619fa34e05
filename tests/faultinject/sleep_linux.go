package faultinject

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleepExactly is like time.Sleep, but uses a timerfd for precision. An idle Go runtime sleeps in whole milliseconds,
// which would double a delay of 0.5 ms.
func sleepExactly(d time.Duration) {
	if d <= 0 {
		return // a timer that is set to zero never fires
	}

	end := time.Now().Add(d)
	if err := awaitTimerFD(d); err != nil {
		time.Sleep(time.Until(end))
	}
}

func awaitTimerFD(d time.Duration) error {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	timer := os.NewFile(uintptr(fd), "timerfd")
	defer timer.Close()

	if err := unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}, nil); err != nil {
		return err
	}
	var expirations [8]byte
	_, err = timer.Read(expirations[:])
	return err
}
