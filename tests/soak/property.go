package soak

import (
	"flag"
	"strconv"

	"pgregory.net/rapid"
)

// gateChecks is how many cases a property gets in the gate. In the soak it gets rapid's 100.
const gateChecks = 40

// Package rapid takes its settings only from flags. This sets their defaults, so the command line still overrides them.
func init() {
	if Enabled {
		return
	}
	for name, value := range map[string]int{"rapid.seed": gateSeed, "rapid.checks": gateChecks} {
		if err := flag.Set(name, strconv.Itoa(value)); err != nil {
			panic(err)
		}
	}
}

// Check is rapid.Check with the gate's fixed seed, or a new one in the soak. A failure says how to repeat it.
func Check(t rapid.TB, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, property)
}
