package term

import (
	"bufio"
	"io"
	"os"
)

// HasKeyboard reports whether this process can read what is typed on a stream. A background job cannot: the attempt
// would suspend it.
func HasKeyboard(stream io.Reader) bool {
	terminal, ok := stream.(*Reader)
	if !ok {
		return false
	}
	file, isFile := terminal.Reader.(*os.File)
	return !isFile || !isBackgroundJob(file)
}

// OnKey calls pressed when the user types key, without waiting for Enter. It discards all other input. Call restore
// before exiting, to turn the terminal's echo back on. Without a keyboard, OnKey does nothing.
func OnKey(stream io.Reader, key byte, pressed func()) (restore func()) {
	restore = func() {}
	if !HasKeyboard(stream) {
		return restore
	}

	if file, ok := stream.(*Reader).Reader.(*os.File); ok {
		restore = enterCbreakMode(file)
	}
	go func() {
		if _, err := bufio.NewReader(stream).ReadBytes(key); err == nil {
			pressed()
		}
	}()
	return restore
}
