package term

import (
	"os"

	"golang.org/x/sys/windows"
)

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

// SetUpConsole makes the console understand the escape sequences of colors, progress lines and dht top.
func SetUpConsole() {
	for _, stream := range []*os.File{os.Stdout, os.Stderr} {
		var mode uint32
		if console := windows.Handle(stream.Fd()); windows.GetConsoleMode(console, &mode) == nil {
			_ = windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) // only looks depend on it
		}
	}
}
