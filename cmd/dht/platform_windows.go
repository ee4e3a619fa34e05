package main

import (
	"crypto/rand"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

const (
	// endOfInputKeys is what ends standard input at a console.
	endOfInputKeys = "Ctrl-Z and Enter"
	// errConnRefused is the error of a connection to a port where nothing listens.
	errConnRefused = windows.WSAECONNREFUSED
)

// setUpProcess makes the console understand the escape sequences of colors, progress lines and dht top.
func setUpProcess() {
	for _, stream := range []*os.File{os.Stdout, os.Stderr} {
		var mode uint32
		if console := windows.Handle(stream.Fd()); windows.GetConsoleMode(console, &mode) == nil {
			_ = windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) // only looks depend on it
		}
	}
}

// terminalColumns reports whether file is a console, and its width, which is 0 if unknown.
func terminalColumns(file *os.File) (columns int, isTerminal bool) {
	console := windows.Handle(file.Fd())
	if windows.GetConsoleMode(console, new(uint32)) != nil {
		return 0, false
	}
	var info windows.ConsoleScreenBufferInfo
	if windows.GetConsoleScreenBufferInfo(console, &info) != nil { // input has no width
		return 0, true
	}
	return int(info.Window.Right-info.Window.Left) + 1, true
}

// syncDir does nothing: Windows refuses to sync a directory that is open for reading, and NTFS journals renames.
func syncDir(string) error { return nil }

// createUnnamedFile creates a temporary file that vanishes when it is closed, however the process ends. Windows does
// not remove a file that is open, but has a flag for this.
func createUnnamedFile(namePrefix string) (*os.File, error) {
	name := filepath.Join(os.TempDir(), namePrefix+rand.Text())
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0o600)
}
