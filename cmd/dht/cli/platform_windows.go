package cli

import "golang.org/x/sys/windows"

const (
	// endOfInputKeys is the key combination that ends standard input in a console.
	endOfInputKeys = "Ctrl-Z and Enter"
	// errConnRefused is the error of a connection to a port where nothing listens.
	errConnRefused = windows.WSAECONNREFUSED
)
