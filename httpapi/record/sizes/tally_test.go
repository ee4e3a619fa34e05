package sizes

import (
	"cmp"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"testing"
)

func TestTallyMatchesModel(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for pattern, delimiter := range map[string][]byte{`^p/.*?[/:]`: nil, `^p/.*?::`: []byte("::"), `^$`: {}} {
		folder := regexp.MustCompile(pattern)
		for limit := 1; limit < 40; limit++ {
			tally := Tally{Prefix: []byte("p/"), Delimiter: delimiter, Limit: limit}
			model := make(map[string]Size)
			for _, key := range randomKeys(r, "p/") {
				valueBytes := r.IntN(5)
				tally.Add([]byte(key), valueBytes)
				name := cmp.Or(folder.FindString(key), key)
				model[name] = Size{model[name].Keys + 1, model[name].Bytes + int64(len(key)+valueBytes)}
			}

			expectReport(t, tally.Finish(), model, limit)
		}
	}
}

func randomKeys(r *rand.Rand, prefix string) (keys []string) {
	for range 40 {
		key := prefix
		for range r.IntN(5) {
			key += []string{"a", "b", "/", ":", "\xff"}[r.IntN(5)]
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func expectReport(t *testing.T, got Report, model map[string]Size, limit int) {
	t.Helper()
	names := slices.SortedFunc(maps.Keys(model), func(a, b string) int {
		return cmp.Or(cmp.Compare(model[b].Bytes, model[a].Bytes), cmp.Compare(a, b))
	})
	if len(got.Largest) != min(limit, len(names)) {
		t.Fatalf("got %d of %d names, with a limit of %d", len(got.Largest), len(names), limit)
	}

	var want Report
	for i, name := range names {
		want.add(model[name])
		if i >= limit {
			want.Rest.Names++
			want.Rest.add(model[name])
		} else if got.Largest[i].Name() != name || got.Largest[i].Size != model[name] {
			t.Fatalf("place %d: got %+v, want %q with %v", i, got.Largest[i], name, model[name])
		}
	}
	if got.Size != want.Size || got.Rest != want.Rest {
		t.Fatalf("got the total %v and the rest %v, want %v and %v", got.Size, got.Rest, want.Size, want.Rest)
	}
}

func TestTallyAllocatesNothingForSmallFolders(t *testing.T) {
	tally := Tally{Limit: 1}
	key := make([]byte, 0, 16)
	folder := int64(1_000_000)

	allocs := testing.AllocsPerRun(1, func() {
		for range 10_000 {
			folder++
			tally.Add(append(strconv.AppendInt(key, folder, 10), "/k"...), 1)
		}
	})

	if allocs > 10 {
		t.Errorf("10,000 more folders took %.0f allocations", allocs)
	}
}
