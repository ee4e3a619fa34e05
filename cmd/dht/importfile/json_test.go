package importfile

import (
	"strings"
	"testing"
)

func TestJSONGivesTheSameRowsInEachLayout(t *testing.T) {
	for _, c := range []struct {
		a, b, want string
		options    Options
	}{
		{`{"key":"a","value":"]}\""}`, `{"key":"b","value":"2"}`, "a=]}\"\nb=2", Options{}},
		{`{"n":1.10,"ID":1234567890123456789}`, `{"n":[{}],"ID":"é"}`, "1234567890123456789={\"n\":1.10,\"ID\":1234567890123456789}\né={\"n\":[{}],\"ID\":\"é\"}", byID},
	} {
		for _, layout := range []string{"A\nB\n", "\uFEFFA\r\n\r\nB", "A\rB\r", "AB", "[A,B]", "[\nA,\nB\n]\n", "[A,\nB,]", "[A]\n[B]\n"} {
			text := strings.NewReplacer("A", c.a, "B", c.b).Replace(layout)
			expect(t, layout, read(text, c.options), c.want)
			expect(t, "indented "+layout, read(strings.ReplaceAll(text, `,"`, ",\r\n  \""), c.options), c.want)
		}
	}
}

func TestJSON(t *testing.T) {
	long := strings.Repeat("x", headBytes)
	check(t, map[string]example{
		"a map":               {`{"a":"é\n","b":12345678901234567890,"c":{"x": [1]},"d":null}`, Options{}, "a=é\n\nb=12345678901234567890\nc={\"x\":[1]}\nd=null"},
		"an indented map":     {"{\n \"type\": \"\",\n \"a\": true\n}\n", Options{Format: JSON}, "type=\na=true"},
		"a long map":          {`{"a":"` + long + `","b":"2"}` + "\n", Options{}, "a=x…\nb=2"},
		"a map with an id":    {`{"id":1,"key":2}`, Options{Format: Map}, "id=1\nkey=2"},
		"one object":          {"{\n\"id\":1}", byID, `1={"id":1}`},
		"a wrapped array":     {`{"count":1,"users":[{"id":1}],"next":null}`, byID, "note: the rows are those of \"users\"…\n1={\"id\":1}"},
		"a nested key":        {`[{"_id":{"$oid":"5f"},"n":"v"}]`, Options{Key: "_id.$oid", Value: "n"}, "5f=v"},
		"a float from pandas": {`[{"id":7.0}]`, byID, `7={"id":7.0}`},
		"an empty array":      {"[]", byID, ""},
		"rows below a title":  {"# users\n{\"id\":1}\n", byID, "failed: line 1: not JSON…\n1={\"id\":1}"},

		"no --key":           {`[{"ID":1,"n":2}]`, Options{}, `refused: line 1: the object has no "key", but "ID", "n": …--key ID`},
		"a row or a map":     {`{"id":1,"n":2}`, Options{}, "refused: …--key id; …--format map"},
		"rows or a map":      {`{"users":[{"n":1}]}`, Options{}, `refused: the member "users" is an array…--key…--format map`},
		"a record or a map":  {`{"key":"k","host":"h"}`, Options{}, `failed: line 1: unknown field "host"…--format map`},
		"two arrays":         {`{"a":[{"id":1}],"b":[{"id":2}]}`, byID, `refused: …several arrays of objects, "a", "b"…`},
		"an array of arrays": {`[["a",1]]`, Options{}, "refused: line 1: … is not a JSON object"},
		"truncated":          {"[{\"id\":1},\n{\"id\":2}", byID, "refused: line 2: …truncated"},
		"no comma":           {"[{\"id\":1}\n{\"id\":2}]", byID, "refused: line 2: …expected ','"},
		"NaN":                {"[\n{\"id\":NaN}]", byID, `refused: line 2: not JSON from "NaN}"…`},
		"text after a map":   {"{\"a\":1}\nx", Options{Format: Map}, "refused: line 2: …expected the end of the file"},
		"a comment":          {"// saved today\n{\"a\":1}", Options{}, "refused: …JSON has no comments…"},
		"not UTF-8":          {"{\"a\":\"\xe9\"}", Options{}, "refused: line 1: …--encoding…"},
		"half a character":   {`[{"id":"\udce4"}]`, byID, "failed: line 1: …unpaired surrogate…"},

		"rows without a key": {"[{\"no\":1},\n{\"id\":null},\n{\"id\":\"\"},\n{\"id\":1.2e+18},\n{\"id\":1,\"id\":2},\n7,\n{\"id\":3}]", byID,
			`failed: line 1: the object has no field "id", but "no"
failed: line 2: "id" is null…
failed: line 3: "id" is empty…
failed: line 4: …lost its last digits…
failed: line 5: …twice
failed: line 6: "7" is not a JSON object
3={"id":3}`},
	})
}
