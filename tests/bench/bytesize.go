package main

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// amount is a number of bytes, written in decimal units.
type amount int64

const (
	kilobyte amount = 1e3
	megabyte amount = 1e6
	gigabyte amount = 1e9
)

var units = []struct {
	name  string
	bytes amount
}{{"GB", gigabyte}, {"MB", megabyte}, {"kB", kilobyte}, {"B", 1}}

// String implements flag.Value.
func (a amount) String() string {
	for _, u := range units {
		if max(a, -a) >= u.bytes {
			rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.3g", a.per(u.bytes)), 64)
			return strconv.FormatFloat(rounded, 'f', -1, 64) + u.name
		}
	}
	return "0B"
}

// Set implements flag.Value.
func (a *amount) Set(text string) error {
	for _, u := range units {
		if digits, ok := strings.CutSuffix(text, u.name); ok {
			if n, err := strconv.ParseFloat(digits, 64); err == nil && n*float64(u.bytes) >= 1 && n*float64(u.bytes) < 1e15 {
				*a = amount(n*float64(u.bytes) + 0.5)
				return nil
			}
		}
	}
	return errors.New("give a size such as 30kB, 500MB or 2.7GB")
}

// per returns the ratio of two amounts.
func (a amount) per(other amount) float64 { return float64(a) / float64(other) }

// amounts are separated by commas.
type amounts []amount

// String implements flag.Value.
func (all amounts) String() string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint([]amount(all)), "[]"), " ", ",")
}

// Set implements flag.Value.
func (all *amounts) Set(text string) (err error) {
	fields := strings.Split(text, ",")
	*all = make(amounts, len(fields))
	for i, field := range fields {
		err = cmp.Or(err, (*all)[i].Set(field))
	}
	return err
}

func (all amounts) sum() (total amount) {
	for _, a := range all {
		total += a
	}
	return total
}
