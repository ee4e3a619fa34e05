package importfile

import (
	"fmt"
	"strings"
)

// Unit is something that an import can leave out or change. It is a noun that takes an s in the plural.
type Unit string

// The units.
const (
	unitFile   Unit = "file"
	unitLine   Unit = "line"
	unitColumn Unit = "column"
	unitField  Unit = "field"
	unitName   Unit = "column name"
	unitRow    Unit = "row"
	unitKey    Unit = "key"
	unitTTL    Unit = "TTL"
)

// Tally counts what does not arrive as the file has it. Syntax, such as comments and empty lines, does not count.
type Tally struct {
	LeftOut, Changed map[Unit]int
}

func newTally() Tally { return Tally{LeftOut: make(map[Unit]int), Changed: make(map[Unit]int)} }

// report takes what the user must learn about one file, though nothing has failed.
type report struct {
	tally  Tally
	note   func(text string)
	warned map[string]bool // by format string

	lastUnused []string // most rows leave out the same fields, whose names need only one look
}

func newReport(tally Tally, note func(string)) *report {
	if note == nil {
		note = func(string) {}
	}
	return &report{tally: tally, note: note, warned: make(map[string]bool)}
}

// forFile returns the report on one file of a folder.
func (r *report) forFile(name string) *report {
	return newReport(r.tally, func(text string) { r.note(fmt.Sprintf("%q: %s", name, text)) })
}

// warnf gives each kind of warning once, because its cause tends to recur in every row.
func (r *report) warnf(format string, args ...any) {
	if !r.warned[format] {
		r.warned[format] = true
		r.note(fmt.Sprintf(format, args...))
	}
}

func (r *report) leaveOut(unit Unit, n int) {
	if n > 0 {
		r.tally.LeftOut[unit] += n
	}
}

func (r *report) change(unit Unit) { r.tally.Changed[unit]++ }

// trial returns the options for a reading that only tests the file, and so reports nothing.
func (o *Options) trial() *Options {
	silent := *o
	silent.report = newReport(newTally(), nil)
	return &silent
}

// adviseOneOf names the flags of the first few readings.
func adviseOneOf[T any](readings []T, flags func(T) string) string {
	const maxNamed = 4
	var advice []string
	for _, reading := range readings[:min(len(readings), maxNamed)] {
		advice = append(advice, "add "+flags(reading))
	}
	return strings.Join(advice, ", or ")
}
