//go:build unix

package cli

import "golang.org/x/sys/unix"

const (
	// endOfInputKeys is the key combination that ends standard input in a terminal.
	endOfInputKeys = "Ctrl-D"
	// errConnRefused is the error of a connection to a port where nothing listens.
	errConnRefused = unix.ECONNREFUSED
)
