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

// OnKey calls pressed once the user has typed key, without waiting for Enter. It takes all input from then on. Call
// restore before the process ends, or the terminal stays without echo. Without a keyboard it does nothing.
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
