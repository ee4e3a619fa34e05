package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"pipelinedht/cmd/internal/english"
)

// outputFormat is the value of --output (-o).
type outputFormat string

const (
	outputText outputFormat = "text"
	outputJSON outputFormat = "json"
)

// outputFlag adds --output to the group.
func (g flagGroup) outputFlag() *outputFormat {
	o := outputText
	g.VarP(&o, "output", "o", "`FORM` output format: text or json")
	return &o
}

// String implements pflag.Value.
func (o *outputFormat) String() string { return string(*o) }

// Set implements pflag.Value.
func (o *outputFormat) Set(text string) error {
	if *o = outputFormat(text); *o != outputText && *o != outputJSON {
		return errors.New("neither text nor json")
	}
	return nil
}

// Type implements pflag.Value.
func (o *outputFormat) Type() string { return "form" }

// print prints a result: v as JSON, or the formatted text.
func (p *program) print(outFormat outputFormat, v any, format string, args ...any) error {
	if outFormat == outputJSON {
		return p.printJSON(v)
	}
	_, err := fmt.Fprintf(p.stdout, format, args...)
	return err
}

// printJSON prints v indented.
func (p *program) printJSON(v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(p.stdout, "%s\n", text)
	return err
}

// formatSize formats a number of bytes as df -h does: 3.9K, 146M.
func formatSize(bytes uint64) string {
	for _, unit := range sizeUnits {
		if n := float64(bytes) / float64(unit.bytes); n >= 10 {
			return fmt.Sprintf("%.0f%c", n, unit.suffix[0])
		} else if n >= 1 {
			return fmt.Sprintf("%.1f%c", n, unit.suffix[0])
		}
	}
	return fmt.Sprint(bytes)
}

// jsonLine returns a record or an event as a line of JSON.
func jsonLine(r interface{ Write(*bufio.Writer) }) []byte {
	var line bytes.Buffer
	w := bufio.NewWriter(&line)
	r.Write(w)
	w.WriteByte('\n')
	w.Flush() // to memory, which cannot fail
	return line.Bytes()
}

// truncate shortens a text, such as a key, for use in a message.
func truncate(text string) string {
	const maxLen = 80
	if len(text) <= maxLen {
		return text
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(text[:maxLen], ""), len(text))
}

func formatKeyCount(n int) string { return english.Count(n, "key", "keys") }

// prefixPhrase returns the words that follow "keys" if they are limited to a prefix.
func prefixPhrase(prefix string) string {
	if prefix == "" {
		return ""
	}
	return fmt.Sprintf(" with the prefix %q", truncate(prefix))
}
