package main

import (
	"slices"
	"testing"

	"pipelinedht/tests/harness"
)

func TestLoadOrderAndScramblingArePermutations(t *testing.T) {
	d := newDataset("key-", 1234*kilobyte, kilobyte)
	var all, loaded, chosen []string
	for number := range d.Count() {
		all, chosen = append(all, d.key(number)), append(chosen, string(scrambledKeys{d}.Append(nil, number)))
	}
	for p, number := range d.inLoadOrder(7) {
		if loaded = append(loaded, d.key(number)); p != harness.PartitionOf(d.key(number), 7) {
			t.Errorf("%s is not in partition %d", d.key(number), p)
		}
	}
	for name, keys := range map[string][]string{"loaded": loaded, "chosen": chosen} {
		if slices.Sort(keys); !slices.Equal(keys, all) {
			t.Errorf("the %d keys that are %s are not the %d of the dataset", len(keys), name, len(all))
		}
	}
}
