package importfile

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

// This test checks that an import never guesses silently (P15). It writes random data in other programs' formats, and
// imports it. The import must reproduce the data exactly, or suggest flags that do. An unambiguous file must cause no
// message.
func TestImportRoundTripsOrSuggestsCorrectFlag(t *testing.T) {
	seed := soak.Seed(t)
	cases, advised := soak.Size(10_000, 200_000), 0
	for i := range cases {
		g := generator{Rand: rand.New(rand.NewPCG(seed, uint64(i))), hasTraps: i%4 != 0}
		s := g.sample()
		got := importText(s.text, s.options)
		isExact := got.equals(s.want)
		switch {
		case isExact && (g.hasTraps || len(got.messages) == 0):
		case g.hasTraps && adviceLeadsToOriginal(&s, s.options, got.messages, nil):
			advised++
		default:
			t.Fatalf("case %d, written by %s: %q\nwith %+v\n got %#v\nwant %#v\n%s",
				i, s.writer, s.text, s.options, got.entries, s.want, strings.Join(got.messages, "\n"))
		}
	}
	t.Logf("%d of %d files needed a flag", advised, cases)
	if advised == 0 {
		t.Error("no file needed a flag, so the traps do not work")
	}
}

// sample is a file, the flags that its user would give at first, and the data that was written into it.
type sample struct {
	writer  string
	text    string
	options Options
	want    []entry
}

// entry is a key with its value, which is a string or decoded JSON.
type entry struct {
	key   string
	value any
	ttl   time.Duration
}

type outcome struct {
	entries  []entry
	messages []string
	failed   bool
}

func (o *outcome) equals(want []entry) bool { return !o.failed && reflect.DeepEqual(o.entries, want) }

func (o *outcome) record(err error) {
	if err != nil {
		o.failed = true
		o.messages = append(o.messages, err.Error())
	}
}

func importText(text string, o Options) (got outcome) {
	o.Note = func(text string) { got.messages = append(got.messages, text) }
	s, err := Open(strings.NewReader(text), o)
	if err == nil {
		defer s.Close()
		err = s.Each(func(row Row) error {
			got.record(row.Err)
			e := entry{key: row.Op.Key, value: string(row.Op.Value), ttl: row.Op.TTL}
			if row.Op.Type == jsonType {
				got.record(json.Unmarshal(row.Op.Value, &e.value))
			}
			if row.Op.Op != "" {
				e.value = nil // it stores nothing
			}
			got.entries = append(got.entries, e)
			return nil
		})
	}
	got.record(err)
	return got
}

var advicePattern = regexp.MustCompile(`add((?: --verbatim| --[a-z-]+ (?:[a-z0-9]+|'.'|\.))+)`)

// adviceLeadsToOriginal follows each advice in the messages literally, and then the advice that this brings.
func adviceLeadsToOriginal(s *sample, o Options, messages, followed []string) bool {
	const maxSteps = 4
	for _, advice := range advicePattern.FindAllStringSubmatch(strings.Join(messages, "\n"), -1) {
		flags := advice[1]
		if len(followed) == maxSteps || slices.Contains(followed, flags) {
			continue
		}
		advised := withFlags(o, flags)
		got := importText(s.text, advised)
		if got.equals(s.want) || adviceLeadsToOriginal(s, advised, got.messages, append(followed, flags)) {
			return true
		}
	}
	return false
}

func withFlags(o Options, flags string) Options {
	for _, flag := range strings.Split(flags, " --")[1:] {
		name, value, _ := strings.Cut(flag, " ")
		switch name {
		case "format":
			o.Format = must(ParseFormat(value))
		case "separator":
			o.Separator = strings.Replace(strings.Trim(value, "'"), "tab", "\t", 1)[0]
		case "header":
			o.Header = must(strconv.Atoi(value))
		case "rows":
			o.Rows = value
		case "quotes":
			o.Quotes = Choice(value)
		case "escapes":
			o.Escapes = Choice(value)
		case "verbatim":
			o.Verbatim = true
		case "key":
			o.Key = value
		case "value":
			o.Value = value
		case "ttl-field":
			o.TTL = value
		default:
			panic(fmt.Sprintf("the advice %q has an unknown flag", flags))
		}
	}
	return o
}
