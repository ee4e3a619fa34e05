package importfile

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

var sheet = [][]string{
	{"name", "id", "remark"},
	{"Zoë", "007", "a, b; c|d\te"},
	{`5" disk`, "12345678901234567890", "two\nlines"},
	{"<Bob>", "x y", ""},
}

const sheetRows = `007={"name":"Zoë","id":"007","remark":"a, b; c|d\te"}
12345678901234567890={"name":"5\" disk","id":"12345678901234567890","remark":"two\nlines"}
x y={"name":"<Bob>","id":"x y","remark":""}
`

// saveSheet returns the lines of the sheet, as a spreadsheet writes them.
func saveSheet(separator string, quoteAll bool) (lines []string) {
	for _, row := range sheet {
		var cells []string
		for _, cell := range row {
			if quoteAll || strings.ContainsAny(cell, separator[:1]+"\"\n") {
				cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
			}
			cells = append(cells, cell)
		}
		lines = append(lines, strings.Join(cells, separator))
	}
	return lines
}

func TestTableGivesTheSameRowsHoweverItIsSaved(t *testing.T) {
	// In a layout, H is the header, 1 to 3 are the rows, and _ is the separator.
	layouts := map[string]string{
		"plain":             "H\n1\n2\n3\n",
		"no last line end":  "H\n1\n2\n3",
		"empty rows":        "\nH\n\n1\n__\n2\n  \n3\n__\n\n",
		"a title":           "People, by id; all of them\n\nH\n1\n2\n3\n",
		"a padded title":    "id__\n__\nH\n1\n2\n3\n",
		"export details":    "id_77\nby_me\nH\n1\n2\n3\n",
		"from PowerShell":   "#TYPE System.Object\nH\n1\n2\n3\n",
		"an empty column":   "H_\n1_\n2_\n3_\n",
		"two files in one":  "H\n1\nH\n2\n3\n",
		"joined by copy":    "H\n1\nH\n2\n3\n\x1a",
		"Excel's first row": "sep=~\nH\n1\n2\n3\n",
	}
	encodings := map[string]encoding.Encoding{
		"UTF-8": unicode.UTF8, "UTF-8 with a mark": unicode.UTF8BOM, "windows-1252": charmap.Windows1252,
		"macintosh": charmap.Macintosh, "cp850": charmap.CodePage850,
		"UTF-16LE with a mark": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), "UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM),
		"UTF-16BE with a mark": unicode.UTF16(unicode.BigEndian, unicode.UseBOM), "UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM),
		"UTF-32 with a mark": utf32.UTF32(utf32.LittleEndian, utf32.UseBOM),
	}
	checkEncodings := func(what, text string) {
		for name, e := range encodings {
			saved, err := e.NewEncoder().String(text)
			if err != nil {
				t.Fatal(err)
			}
			o := byID
			if !strings.HasPrefix(name, "UTF") {
				expect(t, what+name, read(saved, o), "refused: line …: the text is not UTF-8…--encoding…")
				o.Encoding = name
			}
			rows := read(saved, o)
			if note, rest, _ := strings.Cut(rows[max(strings.Index(rows, "note: "), 0):], "\n"); strings.HasPrefix(note, "note: ") {
				rows = strings.TrimSuffix(rows, note+"\n"+rest) + rest
			}
			if rows != sheetRows {
				t.Fatalf("%s%s: got\n%s", what, name, rows)
			}
		}
	}
	for name, layout := range layouts {
		for _, separator := range []string{",", ";", "\t", "|", ", "} {
			for i, end := range []string{"\n", "\r\n", "\r", "\r\n"} {
				lines := saveSheet(separator, i == 3)
				text := strings.NewReplacer("H", lines[0], "1", lines[1], "2", lines[2], "3", lines[3], "_", separator, "~", separator[:1]).Replace(layout)
				checkEncodings(fmt.Sprintf("%s, %q, %q, ", name, separator, end), strings.ReplaceAll(text, "\n", end))
			}
		}
	}
}

func TestTable(t *testing.T) {
	check(t, map[string]example{
		"letter case and space": {"ID ,n\n a , b \n", byID, `a={"ID":" a ","n":" b "}`},
		"one column":            {"id\n1\n2\n", byID, "1={\"id\":\"1\"}\n2={\"id\":\"2\"}"},
		"a bare quote":          {"id\tn\n1\t5\" disk\n", byID, `1={"id":"1","n":"5\" disk"}`},
		"pandas' index":         {",id\n0,a\n", byID, `a={"column 1":"0","id":"a"}`},
		"a column called #":     {"#,n\n1,a\n", Options{Key: "#"}, `1={"#":"1","n":"a"}`},
		"keys and values":       {"Key,Value,TTL\na,1,\nb,,30s\n", Options{KeyPrefix: "p/"}, "p/a=1\np/b= for 30s"},
		"one field":             {"id,n\na,1\n", Options{Key: "id", Value: "n"}, "a=1"},
		"an appended file":      {"id,n\r\n\uFEFF\"id\",n\r\n", byID, "note: line 2 repeats the header…"},
		"a title":               {"People\nid,n\n", byID, "note: the header is line 2…"},
		"totals":                {"id,n\nTotal,1\n", byID, "Total=…\nnote: line 2 has the key \"Total\"…"},
		"a needless encoding":   {"id\né\n", Options{Key: "id", Encoding: "windows-1252"}, "note: the file looks like UTF-8…\nÃ©=…"},
		"floats":                {"id,n\n1.0,a\n2.0,b\n", byID, "note: line 2 has the key \"1.0\"…\n1.0=…\n2.0=…"},

		"no --key":         {"People\nID;name\n1;Ada\n", Options{}, `refused: …columns "ID", "name": …--key ID`},
		"more than a map":  {"key,value,n\na,1,2\n", Options{}, "refused: …--key key --value value…"},
		"two keys":         {"id,n\n1,a\n", Options{Key: "id,n"}, `refused: --key takes one column, and the table has "id", "n"`},
		"Markdown":         {"| id | n |\n|---|:--|\n| 1 | a |\n", byID, "refused: …export it as CSV"},
		"dashes as data":   {"id|n\n---|---\n", Options{Key: "id", Separator: '|'}, `---={"id":"---","n":"---"}`},
		"psql":             {" id | n \n----+---\n  1 | a\n(1 row)\n", byID, "refused: …export it as CSV"},
		"a formula":        {"id,n\n=\"007\",a\n", byID, `failed: line 2: "id" is the formula…`},
		"a wrong --key":    {"no;name\n1;Ada\n", byID, `refused: the table has no column "id": line 1 has "no", "name"…`},
		"a wrong --value":  {"id,n\n", Options{Key: "id", Value: "m"}, `refused: the table has no column "m"…`},
		"equal columns":    {"id,n,n\n1,2,3\n", byID, `refused: line 1: two columns are called "n"…`},
		"an open quote":    {"id,n\n1,a\n2,\"b\n3,c\n", byID, "refused: line 3: a quote in this row is never closed…"},
		"mispaired quotes": {"id,n\n1,\"a\n2,\"b\"\n", byID, "refused: line 2: a quote in this row is not closed…"},
		"an empty file":    {"\n", byID, "refused: the file is empty"},
		"a wrong encoding": {"id,n\n1,\x81\n", Options{Key: "id", Encoding: "windows-1252"}, "refused: …not windows-1252…"},

		"bad rows": {"id,n\n,a\n1\n2,a,b\n1.23457E+18,a\n3,\"a\"b\n4,d\n", Options{Key: "id", KeyPrefix: "p/"}, `failed: line 2: "id" is empty…
failed: line 3: the row has 1 cell, but the header has 2…
failed: line 4: the row has 3 cells…needs quotes
failed: line 5: …has lost its last digits…
failed: line 6: text follows the closing quote…
p/4={"id":"4","n":"d"}`},
	})
}

// repeater is an endless reader of one byte.
type repeater byte

func (r repeater) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(r)
	}
	return len(p), nil
}

func TestEndlessRowIsCutOff(t *testing.T) {
	for _, c := range []struct {
		start   string
		then    repeater
		options Options
	}{{"id,n\n1,\"", '\n', byID}, {"id,n\n1", ',', byID}, {"A=", 'x', Options{}}} {
		in := io.MultiReader(strings.NewReader(c.start), io.LimitReader(c.then, 2*maxRowBytes), iotest.ErrReader(io.ErrNoProgress))
		got := describe(c.options, func(o Options) (*Source, error) { return Open(in, o) })
		expect(t, c.start, got, "…: line …: the … 33 MiB…")
	}
}
