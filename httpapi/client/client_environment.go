package client

import (
	"os"
	"strings"
)

// byteOrderMark is what some editors write at the start of a file.
const byteOrderMark = "\uFEFF"

// trimSetting strips the white space and byte-order mark that may surround a value read from a file.
func trimSetting(text string) string { return strings.Trim(text, byteOrderMark+" \t\r\n") }

func getenv(name string) string { return trimSetting(os.Getenv(name)) }
