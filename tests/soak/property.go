package soak

import (
	"flag"
	"strconv"

	"pgregory.net/rapid"
)

// Package rapid takes its seed only from a flag. This sets the flag's default, so -rapid.seed still overrides it.
func init() {
	if Enabled {
		return
	}
	if err := flag.Set("rapid.seed", strconv.Itoa(gateSeed)); err != nil {
		panic(err)
	}
}

// Check is rapid.Check with the gate's fixed seed, or a new one in the soak. A failure says how to repeat it.
func Check(t rapid.TB, property func(*rapid.T)) {
	t.Helper()
	rapid.Check(t, property)
}
