package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"pipelinedht/cmd/dht/term"
	"pipelinedht/cmd/internal/english"
)

// OutputFormat is the value of --output (-o).
type OutputFormat string

const (
	OutputText OutputFormat = "text"
	OutputJSON OutputFormat = "json"
)

// OutputFlag adds --output to the group.
func (g FlagGroup) OutputFlag() *OutputFormat {
	o := OutputText
	g.VarP(&o, "output", "o", "`FORMAT` output format: text or json")
	return &o
}

// String implements pflag.Value.
func (o *OutputFormat) String() string { return string(*o) }

// Set implements pflag.Value.
func (o *OutputFormat) Set(text string) error {
	*o = OutputFormat(text)
	if *o != OutputText && *o != OutputJSON {
		return errors.New("neither text nor json")
	}
	return nil
}

// Type implements pflag.Value.
func (o *OutputFormat) Type() string { return "form" }

// Print prints a result: v as JSON, or the formatted text.
func (p *Program) Print(outFormat OutputFormat, v any, format string, args ...any) error {
	if outFormat == OutputJSON {
		return p.PrintJSON(v)
	}
	_, err := fmt.Fprintf(p.Stdout, format, args...)
	return err
}

func (p *Program) PrintJSON(v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.Stdout, "%s\n", text)
	return err
}

// FormatSize formats a number of bytes as df -h does: 3.9K, 146M.
func FormatSize(bytes uint64) string {
	for _, unit := range sizeUnits {
		if n := float64(bytes) / float64(unit.bytes); n >= 10 {
			return fmt.Sprintf("%.0f%c", n, unit.suffix[0])
		} else if n >= 1 {
			return fmt.Sprintf("%.1f%c", n, unit.suffix[0])
		}
	}
	return fmt.Sprint(bytes)
}

// JSONLine returns a record or an event as a line of JSON.
func JSONLine(r interface{ Write(*bufio.Writer) }) []byte {
	var line bytes.Buffer
	w := bufio.NewWriter(&line)
	r.Write(w)
	w.WriteByte('\n')
	w.Flush() // writes to memory, so it cannot fail
	return line.Bytes()
}

// Truncate shortens a text, such as a key, for use in a message.
func Truncate(text string) string {
	const maxLen = 80
	if len(text) <= maxLen {
		return text
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(text[:maxLen], ""), len(text))
}

// FormatKeyCount returns "1 key" or "2 keys".
func FormatKeyCount(n int) string { return english.Count(n, "key", "keys") }

// PrefixPhrase returns ` with the prefix "p"` for use in a message, or "" if prefix is empty.
func PrefixPhrase(prefix string) string {
	if prefix == "" {
		return ""
	}
	return fmt.Sprintf(" with the prefix %q", Truncate(prefix))
}

// Noticef prints a line on standard error, but only if that is a terminal.
func (p *Program) Noticef(format string, args ...any) {
	if term.IsTerminal(p.Stderr) {
		fmt.Fprintf(p.Stderr, "dht: "+format+"\n", args...)
	}
}

// Warnf prints a line on standard error, whether or not that is a terminal.
func (p *Program) Warnf(format string, args ...any) {
	fmt.Fprintf(&term.Writer{To: p.Stderr}, "dht: "+format+"\n", args...)
}
