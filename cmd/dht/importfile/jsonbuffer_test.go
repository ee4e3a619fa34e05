package importfile

import (
	"bytes"
	"io"
	"runtime"
	"strings"
	"testing"

	"pipelinedht/httpapi/record/lines"
)

func TestJSONBufferMeasuresDecodedSize(t *testing.T) {
	for text, stored := range map[string]string{
		"[\n  1,\n  \"a b\"\n]":            `[1,"a b"]`,
		`"\"\\u \n"`:                       "\"\"\\u \n\"",
		`"\u0000\u00e9\u20ac\ud83d\ude00"`: "\"\x00é€😀\"",
	} {
		var b jsonBuffer
		for _, c := range []byte(text) {
			b.measure([]byte{c})
		}
		if b.content != len(stored) {
			t.Errorf("%s: got %d, want %d", text, b.content, len(stored))
		}
	}
}

// The test measures total allocations, which bound peak memory regardless of when the garbage collector runs.
func TestOversizedRowIsRejectedInBoundedMemory(t *testing.T) {
	const maxAllocated = 100 << 20
	for _, c := range []struct {
		options   Options
		start     string
		fill      repeater
		length    int64
		end, want string
	}{
		{byID, `[{"id":1,"n":"`, 'x', lines.MaxBytes, "", "stopped: line 1: …longer than the limit…"},
		{Options{Key: "id", Value: "v"}, `{"id":1,"v":2,"other":"`, 'x', lines.MaxBytes, "", "stopped: line 1: …longer than the limit…"},
		{byID, `{"id":1,"n":"`, 'x', 2 * MaxValueBytes, "\"}\n{\"id\":2}", "failed: line 1: …larger than 32 MiB…\n2=…"},
		{byID, "id,n\n1,", 1, MaxValueBytes / 5, "\n2,b", "failed: line 2: …larger than 32 MiB…\n2=…"}, // JSON takes six bytes for each
	} {
		in := io.MultiReader(strings.NewReader(c.start), io.LimitReader(c.fill, c.length), strings.NewReader(c.end))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := describe(c.options, func(o Options) (*Source, error) { return Open(in, o) })
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if allocated > maxAllocated {
			t.Errorf("%q: %d MiB were allocated", c.start, allocated>>20)
			continue
		}
		expect(t, c.start, got, c.want)
	}
}

func TestValueSizeLimitAppliesOnlyToImportedJSONField(t *testing.T) {
	byValue := Options{Key: "id", Value: "v"}
	byPath := Options{Key: "id", Value: "v.w"}
	chunk := bytes.Repeat([]byte("a"), 1<<20)
	for _, c := range []struct {
		start      string
		options    Options
		isTooLarge bool
	}{
		{`{"id":[1],"v" : {"a":"`, byValue, true},
		{`{"v":1,"other":{"v":"`, byValue, false},
		{`{"v":{"x":1,"w":"`, byPath, true},
		{`{"v":{"w":1},"x":{"w":"`, byPath, false},
		{`{"key":"value64","value":"`, Options{}, true},
		{`{"key":"k","value64":"`, Options{}, false},
	} {
		b := newJSONBuffer(&c.options)
		b.measure([]byte(c.start))
		for range maxRowBytes/len(chunk) + 1 {
			b.measure(chunk)
		}
		if b.isTooLarge() != c.isTooLarge {
			t.Errorf("%s: too large is %v, want %v", c.start, b.isTooLarge(), c.isTooLarge)
		}
	}
}
