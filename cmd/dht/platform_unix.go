//go:build unix

package main

import (
	"errors"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

const (
	// endOfInputKeys is what ends standard input at a terminal.
	endOfInputKeys = "Ctrl-D"
	// errConnRefused is the error of a connection to a port where nothing listens.
	errConnRefused = unix.ECONNREFUSED
)

// setUpProcess makes a write beyond the file size limit return an error, instead of killing the process.
func setUpProcess() { signal.Ignore(unix.SIGXFSZ) }

// terminalColumns reports whether file is a terminal, and its width, which is 0 if unknown.
func terminalColumns(file *os.File) (columns int, isTerminal bool) {
	size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return 0, false
	}
	return int(size.Col), true
}

// syncDir makes the renames in a directory durable.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// createUnnamedFile creates a temporary file that vanishes when it is closed, however the process ends.
func createUnnamedFile(namePrefix string) (*os.File, error) {
	file, err := os.CreateTemp("", namePrefix)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}
