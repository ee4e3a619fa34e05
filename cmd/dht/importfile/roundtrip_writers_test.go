package importfile

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode/utf16"

	"golang.org/x/text/encoding/unicode"
)

// The writers imitate other programs, and share no code with the readers.

// generator makes one random file.
type generator struct {
	*rand.Rand
	hasTraps bool
}

var (
	plainWords = []string{"Ada", "New York", "007", "3.14", "2026-01-02", "a@b.example", "x-y_z", "/usr/bin"}
	otherWords = []string{"Zoë", "東京", "😀", "it's", "https://h/?a=b#c"}
	trapWords  = []string{
		",", ";", "\t", "|", `"`, `"`, "'", "`", `\`, "\n", "\r\n", "\r", " ", " #", "=", "$", "!", "{", "[", `\n`, `\N`, "\uFEFF", "\uFFFD",
		"id", "ID", "key", "value", "ttl", "name", "delete", "synced", ",id,", ";id", "1E+5", "1.0", "---", "\nB=1\n", "${A}",
		"\n{\"max\":1}\n", "\n{\"key\":\"k\",\"value\":\"v\"}\n", `{"id":1}`,
	}
	plainNames = []string{"name", "city", "first name", "Größe", "remark"}
	ownNames   = []string{"event", "status", "detail", "op", "line", "prefix", "partition", "code"}
)

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

// trap decides whether to set a trap, in one of n cases.
func (g *generator) trap(n int) bool { return g.hasTraps && g.IntN(n) == 0 }

// text returns a text without the characters that its writer cannot write.
func (g *generator) text(without string) string {
	var text string
	for range g.IntN(4) {
		word := pick(g, pick(g, plainWords, plainWords, otherWords)...)
		if g.trap(2) {
			word = pick(g, trapWords...)
		}
		if !strings.ContainsAny(word, without) {
			text += word
		}
	}
	return text
}

func (g *generator) key(without string) string {
	text := g.text(without)
	if g.trap(3) && strings.Trim(text, " \t\r\n\uFEFF") != "" {
		return text
	}
	return fmt.Sprint(g.IntN(1000))
}

// names returns up to three different names, and at least one.
func (g *generator) names(traps ...string) (names []string) {
	for range 1 + g.IntN(3) {
		name := pick(g, plainNames...)
		if g.trap(3) {
			name = pick(g, pick(g, ownNames, traps)...)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func (g *generator) sample() sample {
	s := pick(g, g.table, g.table, g.table, g.variables, g.variables, g.objects, g.records, g.jsonMap)()
	switch g.IntN(10) {
	case 0:
		s.text = "\uFEFF" + s.text
	case 1:
		s.text = must(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(s.text))
	}
	return s
}

func (g *generator) joinLines(lines []string) string {
	end := pick(g, "\n", "\r\n")
	return strings.Join(lines, end) + pick(g, end, end, "")
}

type tableWriter struct {
	name       string
	separators string
	without    string // what a cell cannot have
	cell       func(text, separator string) string
}

func doubleQuotes(text, _ string) string { return `"` + strings.ReplaceAll(text, `"`, `""`) + `"` }

func replacing(pairs ...string) func(text, _ string) string {
	r := strings.NewReplacer(pairs...)
	return func(text, _ string) string { return r.Replace(text) }
}

var tableWriters = []tableWriter{
	{"Excel", ",;\t|", "", func(text, separator string) string {
		if strings.ContainsAny(text, separator+"\"\r\n") {
			return doubleQuotes(text, separator)
		}
		return text
	}},
	{"encoding/csv", ",;\t", "", func(text, separator string) string {
		var out strings.Builder
		w := csv.NewWriter(&out)
		w.Comma = rune(separator[0])
		w.WriteAll([][]string{{text}})
		return strings.TrimSuffix(out.String(), "\n")
	}},
	{"PowerShell", ",;\t", "", doubleQuotes},
	{"sqlite3", "\t|", "\t|\r\n", replacing()},
	{"PostgreSQL", "\t", "", replacing(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`)},
	{"MySQL", "\t", "\r", replacing(`\`, `\\`, "\t", "\\\t", "\n", "\\\n")},
}

func (g *generator) table() sample {
	w := pick(g, tableWriters...)
	separator := pick(g, strings.Split(w.separators, "")...)
	s := sample{writer: w.name}
	rows := pick(g, g.keyedRows, g.keyedRows, g.recordRows)(&s, w.without)
	var lines []string
	if g.trap(8) {
		lines = append(lines, pick(g, "People", "id", "Sorted by"+separator+"id", "# export, by id"))
	}
	for _, row := range rows {
		var cells []string
		for _, cell := range row {
			cells = append(cells, w.cell(cell, separator))
		}
		lines = append(lines, strings.Join(cells, separator))
	}
	s.text = g.joinLines(lines)
	return s
}

func (g *generator) keyedRows(s *sample, without string) [][]string {
	s.options.Key = "id"
	names := g.names("key", "value", "ttl", "no, id", "id;no", "size ", `5"`, "#", "a=b")
	names = slices.Insert(names, g.IntN(len(names)+1), "id")
	rows := [][]string{names}
	for range 1 + g.IntN(4) {
		var row []string
		object := make(map[string]any)
		for _, name := range names {
			cell := g.text(without)
			switch {
			case g.trap(10):
				cell = pick(g, names...)
			case name == "id":
				cell = g.key(without)
			}
			row = append(row, cell)
			object[name] = cell
		}
		rows = append(rows, row)
		s.want = append(s.want, entry{key: object["id"].(string), value: object})
	}
	return rows
}

func (g *generator) recordRows(s *sample, without string) [][]string {
	width := 2 + g.IntN(2)
	if g.trap(3) {
		width = 4
		s.options = pick(g, Options{}, Options{Key: "key", Value: "value"})
	}
	rows := [][]string{[]string{"key", "value", "ttl", "owner"}[:width]}
	for range 1 + g.IntN(4) {
		key, value, seconds := g.key(without), g.text(without), 0
		if width > 2 {
			seconds = g.IntN(100)
		}
		rows = append(rows, []string{key, value, fmt.Sprint(seconds), g.text(without)}[:width])
		s.want = append(s.want, entry{key, value, time.Duration(seconds) * time.Second})
	}
	return rows
}

type envWriter struct {
	name    string
	prefix  string // of the names
	without string // what a value cannot have
	value   func(text string) string
}

func quoting(quote string, escapes ...string) func(string) string {
	r := strings.NewReplacer(escapes...)
	return func(text string) string { return quote + r.Replace(text) + quote }
}

var envWriters = []envWriter{
	{"a shell", "A_", "'", quoting("'")},
	{"an editor", "A_", " \t\r\n\"'`", quoting("")},
	{"python-dotenv", "A_", "", quoting("'", `\`, `\\`, "'", `\'`)},
	{"godotenv", "A_", "", quoting(`"`, `\`, `\\`, "\n", `\n`, "\r", `\r`, `"`, `\"`, "!", `\!`, "$", `\$`, "`", "\\`")},
	// The last two have traps of their own.
	{"Node's dotenv", "A_", "`", quoting("`")},
	{"Java", "app.", "", javaProperty},
}

func javaProperty(text string) string {
	var out strings.Builder
	for i, unit := range utf16.Encode([]rune(text)) {
		c := rune(unit)
		switch {
		case strings.ContainsRune(`\=:#!`, c), c == ' ' && i == 0:
			out.WriteString(`\` + string(c))
		case c < ' ':
			out.WriteString(strings.Trim(fmt.Sprintf("%q", c), "'"))
		case c > '~':
			fmt.Fprintf(&out, `\u%04X`, unit)
		default:
			out.WriteRune(c)
		}
	}
	return out.String()
}

func (g *generator) variables() sample {
	w := pick(g, envWriters[:4]...)
	if g.hasTraps {
		w = pick(g, envWriters...)
	}
	s := sample{writer: w.name}
	var lines []string
	for i := range g.IntN(5) {
		if g.IntN(3) == 0 {
			lines = append(lines, "#"+g.text("\r\n"))
		}
		name, value := fmt.Sprint(w.prefix, i), g.text(w.without)
		line := name + "=" + w.value(value)
		if w.name != "Java" {
			line = pick(g, "", "", "export ") + line + pick(g, "", "", " # why")
		}
		lines = append(lines, line)
		s.want = append(s.want, entry{key: name, value: value})
	}
	s.text = g.joinLines(append(lines, pick(g, "", "# end")))
	return s
}

func (g *generator) marshal(v any) string {
	if g.IntN(2) == 0 {
		return string(must(json.Marshal(v)))
	}
	return string(must(json.MarshalIndent(v, "", "  ")))
}

// marshalRows writes objects in an array, or on lines.
func (g *generator) marshalRows(rows []any) string {
	if g.IntN(2) == 0 {
		return g.marshal(rows)
	}
	var lines []string
	for _, row := range rows {
		lines = append(lines, string(must(json.Marshal(row))))
	}
	return g.joinLines(lines)
}

func (g *generator) jsonValue() any {
	if g.trap(6) {
		return []any{map[string]any{pick(g, "id", "key"): g.key("")}}
	}
	return pick[any](g, g.text(""), g.text(""), map[string]any{"n": 1.5}, []any{true, nil})
}

func (g *generator) objects() sample {
	s := sample{writer: "an API", options: byID}
	var rows []any
	for range 1 + g.IntN(3) {
		key := g.key("")
		object := map[string]any{"id": key}
		for _, name := range g.names("key", "value", "ttl") {
			object[name] = g.jsonValue()
		}
		rows = append(rows, object)
		s.want = append(s.want, entry{key: key, value: object})
	}
	wrapper := map[string]any{"users": rows}
	for g.trap(2) {
		wrapper[pick(g, "id", "count", "warnings")] = g.jsonValue()
	}
	s.text = pick(g, g.marshalRows(rows), g.marshal(wrapper))
	return s
}

func (g *generator) records() sample {
	s := sample{writer: "a script"}
	var rows []any
	for range 1 + g.IntN(3) {
		e := entry{g.key(""), g.jsonValue(), time.Duration(g.IntN(3)) * time.Minute}
		object := map[string]any{"key": e.key, "value": e.value, "ttl": pick[any](g, e.ttl.Seconds(), fmt.Sprint(e.ttl.Seconds()))}
		if g.trap(2) {
			object[pick(g, "event", "event", "status", "id", "owner")] = pick(g, "created", "delete", "put", "reset", "end")
		}
		rows = append(rows, object)
		s.want = append(s.want, e)
	}
	s.text = g.marshalRows(rows)
	return s
}

func (g *generator) jsonMap() sample {
	s := sample{writer: "a configuration"}
	object := make(map[string]any)
	// An object with both a key and a value is a record by definition, and so is one that names an operation or event.
	names := g.names("id", "ttl", "type", pick(g, "key", "value"))
	slices.Sort(names) // as encoding/json does
	for _, name := range names {
		object[name] = g.jsonValue()
		if name == "op" || name == "event" {
			object[name] = "new " + g.text("")
		}
		s.want = append(s.want, entry{key: name, value: object[name]})
	}
	s.text = g.marshal(object)
	return s
}
