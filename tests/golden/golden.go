// Package golden pins JSON formats that are stored or sent between nodes. A renamed field compiles and passes a
// round trip, yet breaks old data directories and rolling upgrades. So tests compare with bytes that were written
// earlier.
//
// A package keeps them in testdata/golden_*.txt, one file for each change of the formats, one sample a line:
//
//	name: 01a35c09e2{"Field":1}
//
// What precedes the JSON is a binary envelope in hex; most formats have none. Lines that start with # are comments.
// Never change a sample. To pin a new field, save the line that Check prints in a new file.
package golden

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Format is a Go type with its codec. Encode and Decode take a pointer to a Type.
type Format struct {
	Name   string // the label of the format's samples in the golden files
	Type   reflect.Type
	Encode func(v any) ([]byte, error)
	Decode func(b []byte, v any) error
	// Retired has the JSON names of fields that earlier releases send, and that this one ignores. Their values must be
	// strings, numbers or booleans.
	Retired []string
}

// JSON returns the format of a T that is encoded by encoding/json, without an envelope.
func JSON[T any](name string, retired ...string) Format {
	return Format{name, reflect.TypeFor[T](), json.Marshal, json.Unmarshal, retired}
}

// Check compares formats with the samples in testdata. It fails if
//
//   - a sample does not decode, or changes when it is encoded again,
//   - a field has no tag with its JSON name, or is set in no sample of its format,
//   - a format has no sample, or a sample has no format.
func Check(t *testing.T, formats ...Format) {
	t.Helper()
	samples := readSamples(t)
	for _, f := range formats {
		t.Run(f.Name, func(t *testing.T) { f.check(t, samples[f.Name]) })
		delete(samples, f.Name)
	}
	for name := range samples {
		t.Errorf("no format reads the sample %q any more", name)
	}
}

func (f Format) check(t *testing.T, samples [][]byte) {
	// Use a value with every field set to enumerate the fields that the samples must cover.
	full := filled(f.Type)
	unpinned := make(map[string]bool)
	visitSetFields(reflect.ValueOf(full), "", func(path string, field reflect.StructField) {
		unpinned[path] = true
		if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name == "" {
			t.Errorf("%s%s has no tag with its JSON name, so a rename would change the format", f.Type, path)
		}
	})

	for _, sample := range samples {
		v := reflect.New(f.Type)
		if err := f.Decode(sample, v.Interface()); err != nil {
			t.Fatalf("decode %s: %v", formatSample(sample), err)
		}
		for _, name := range f.Retired {
			sample = regexp.MustCompile(`,"`+name+`":("[^"]*"|\w+)`).ReplaceAll(sample, nil)
		}
		if got := f.encode(t, v.Interface()); !bytes.Equal(got, sample) && !isExtension(got, sample) {
			t.Errorf("the format has changed:\n got %s\nwant %s", formatSample(got), formatSample(sample))
		}
		visitSetFields(v, "", func(path string, _ reflect.StructField) { delete(unpinned, path) })
	}

	if len(samples) == 0 || len(unpinned) > 0 {
		t.Errorf("no sample of %s has the fields %v; save this line in a new file testdata/golden_FEATURE.txt, "+
			"below a # comment that gives the feature level, or says that none is needed:\n%s: %s",
			f.Type, slices.Sorted(maps.Keys(unpinned)), f.Name, formatSample(f.encode(t, full)))
	}
}

func (f Format) encode(t *testing.T, v any) []byte {
	t.Helper()
	b, err := f.Encode(v)
	if err != nil {
		t.Fatalf("encode %+v: %v", v, err)
	}
	return b
}

// visitSetFields recursively calls visit for each nonzero field of v that encoding/json encodes. Paths look like
// .Map.Peers.Zone. As in JSON, an embedded struct without a tag is flattened into its parent.
func visitSetFields(v reflect.Value, path string, visit func(path string, field reflect.StructField)) {
	switch v.Kind() {
	case reflect.Pointer:
		visitSetFields(v.Elem(), path, visit)
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, elem := range v.Seq2() {
			visitSetFields(elem, path, visit)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			switch field := v.Type().Field(i); {
			case field.Anonymous && field.Tag.Get("json") == "":
				visitSetFields(v.Field(i), path, visit)
			case field.IsExported() && field.Tag.Get("json") != "-" && !v.Field(i).IsZero():
				visit(path+"."+field.Name, field)
				visitSetFields(v.Field(i), path+"."+field.Name, visit)
			}
		}
	}
}

// isExtension reports whether got equals sample apart from additional JSON fields, which older releases ignore. This
// happens when a type gains a field without omitempty.
func isExtension(got, sample []byte) bool {
	var a, b any
	return len(got) > len(sample) && json.Unmarshal(got, &a) == nil && json.Unmarshal(sample, &b) == nil && contains(a, b)
}

// contains reports whether the JSON value a equals b, ignoring object fields that only a has.
func contains(a, b any) bool {
	switch b := b.(type) {
	case map[string]any:
		a, ok := a.(map[string]any)
		for name, member := range b {
			ok = ok && contains(a[name], member)
		}
		return ok
	case []any:
		a, ok := a.([]any)
		return ok && slices.EqualFunc(a, b, contains)
	}
	return a == b
}

// readSamples returns the samples of the package under test, by the name of their format.
func readSamples(t *testing.T) map[string][][]byte {
	t.Helper()
	files, err := filepath.Glob("testdata/golden_*.txt")
	if err != nil {
		t.Fatal(err)
	}

	samples := make(map[string][][]byte)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, "#") {
				continue
			}
			name, sample, _ := strings.Cut(strings.TrimSpace(line), ": ")
			prefix, body, found := strings.Cut(sample, "{")
			envelope, err := hex.DecodeString(prefix)
			if !found || err != nil {
				t.Fatalf("%s: malformed line %q", file, line)
			}
			samples[name] = append(samples[name], append(envelope, "{"+body...))
		}
	}
	return samples
}

// formatSample formats encoded bytes for a golden file: the envelope in hex, followed by the JSON.
func formatSample(b []byte) string {
	start := 0
	for start < len(b) && (b[start] != '{' || !json.Valid(b[start:])) {
		start++
	}
	return fmt.Sprintf("%x%s", b[:start], b[start:])
}
