package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// byteSize is a number of bytes, written in decimal units.
type byteSize int64

const (
	kilobyte byteSize = 1e3
	megabyte byteSize = 1e6
	gigabyte byteSize = 1e9
)

var units = []struct {
	name  string
	bytes byteSize
}{{"GB", gigabyte}, {"MB", megabyte}, {"kB", kilobyte}, {"B", 1}}

// String implements flag.Value.
func (s byteSize) String() string {
	for _, u := range units {
		if max(s, -s) >= u.bytes {
			rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.3g", s.per(u.bytes)), 64)
			return strconv.FormatFloat(rounded, 'f', -1, 64) + u.name
		}
	}
	return "0B"
}

// Set implements flag.Value.
func (s *byteSize) Set(text string) error {
	for _, u := range units {
		if digits, ok := strings.CutSuffix(text, u.name); ok {
			if n, err := strconv.ParseFloat(digits, 64); err == nil && n*float64(u.bytes) >= 1 && n*float64(u.bytes) < 1e15 {
				*s = byteSize(n*float64(u.bytes) + 0.5)
				return nil
			}
		}
	}
	return errors.New("give a size such as 30kB, 500MB or 2.7GB")
}

func (s byteSize) per(other byteSize) float64 { return float64(s) / float64(other) }

// byteSizes is a comma-separated list of sizes.
type byteSizes []byteSize

// String implements flag.Value.
func (all byteSizes) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint([]byteSize(all)), "[]"), " ", ",")
}

// Set implements flag.Value.
func (all *byteSizes) Set(text string) (err error) {
	fields := strings.Split(text, ",")
	*all = make(byteSizes, len(fields))
	for i, field := range fields {
		err = cmp.Or(err, (*all)[i].Set(field))
	}
	return err
}

func (all byteSizes) sum() (total byteSize) {
	for _, s := range all {
		total += s
	}
	return total
}
