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
	if windows.GetConsoleScreenBufferInfo(console, &info) != nil { // fails for console input, which has no width
		return 0, true
	}
	return int(info.Window.Right-info.Window.Left) + 1, true
}

// SetUpConsole makes the console understand the escape sequences of colors, progress lines and dht top.
func SetUpConsole() {
	for _, stream := range []*os.File{os.Stdout, os.Stderr} {
		var mode uint32
		if console := windows.Handle(stream.Fd()); windows.GetConsoleMode(console, &mode) == nil {
			_ = windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) // a failure is only cosmetic
		}
	}
}

// isBackgroundJob is always false: a console has no job control.
func isBackgroundJob(*os.File) bool { return false }

// enterCbreakMode turns off line editing and echo. Ctrl-C still interrupts. If it fails, keys arrive after Enter.
func enterCbreakMode(file *os.File) (restore func()) {
	console := windows.Handle(file.Fd())
	var before uint32
	if err := windows.GetConsoleMode(console, &before); err != nil {
		return func() {}
	}
	_ = windows.SetConsoleMode(console, before&^(windows.ENABLE_LINE_INPUT|windows.ENABLE_ECHO_INPUT))
	return func() { _ = windows.SetConsoleMode(console, before) }
}
