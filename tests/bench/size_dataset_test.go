package main

import (
	"slices"
	"testing"
)

func TestLoadOrderAndScramblingArePermutations(t *testing.T) {
	d := newDataset("key-", 1234*kilobyte, kilobyte)
	var all, loaded, chosen []string
	for number := range d.Count() {
		all, chosen = append(all, d.key(number)), append(chosen, string(scrambledKeys{d}.Append(nil, number)))
	}
	for _, number := range d.loadOrder() {
		loaded = append(loaded, d.key(number))
	}
	for name, keys := range map[string][]string{"loaded": loaded, "chosen": chosen} {
		if slices.IsSorted(keys) {
			t.Errorf("the keys are %s in ascending order", name)
		}
		slices.Sort(keys)
		if !slices.Equal(keys, all) {
			t.Errorf("the %d keys that are %s are not the %d of the dataset", len(keys), name, len(all))
		}
	}
}
