package soak

import (
	"flag"
	"strconv"

	"pgregory.net/rapid"
)

// defaultChecks is the number of cases per property in make test. Soak runs use rapid's default of 100.
const defaultChecks = 40

// Package rapid takes its settings only from flags. This sets their defaults, so the command line still overrides them.
func init() {
	if Enabled {
		return
	}
	for name, value := range map[string]int{"rapid.seed": fixedSeed, "rapid.checks": defaultChecks} {
		if err := flag.Set(name, strconv.Itoa(value)); err != nil {
			panic(err)
		}
	}
}

// Check runs rapid.Check with a fixed seed, or with a random seed under the soak tag. A failure prints how to reproduce
// it.
func Check(t rapid.TB, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, property)
}
