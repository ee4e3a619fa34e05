package importfile

import (
	"strings"
	"testing"
)

func TestRecordFieldsAreConvertedFromOtherJSONTypes(t *testing.T) {
	for line, want := range map[string]string{
		`{"key":"k","value":5}`:                      "k=5",
		`{"key":7,"value":false}`:                    "7=false",
		`{"key":"k","value":{"n": 1.10}}`:            `k={"n":1.10}`,
		`{"key":"k","value":"v","ttl":"30s"}`:        "k=v for 30s",
		`{"key":"k","value":"v","ttl":60.0}`:         "k=v for 1m0s",
		`{"key":"k","value":"v","ttl":0.2}`:          "k=v for 1s",
		`{"key":"k","value":"v","ttl":0.0}`:          "k=v",
		`{"key":"k","value":1,"ttl":null}`:           "k=1",
		`{"key":"k","value":"v","ttl":"soon"}`:       "failed: line 1: invalid ttl soon…",
		`{"key":"k","value":"v","ttl":-1}`:           "failed: line 1: invalid ttl -1…",
		`{"key":"k","value":5,"if_match":"1"}`:       `failed: line 1: unknown field "if_match"…`,
		`{"op":"add","key":"k","by":-5,"min":null}`:  "failed: line 1: …the bound is null…",
		`{"key":{},"value":"v"}`:                     "failed: line 1: …a string or a number…",
		"{\"id\":1}\n{\"id\":2}":                     "failed: line 1: …--key id\nfailed: line 2: …",
		"{\"event\":\"synced\"}\n{\"key\":\"\xe9\"}": "failed: line 2: …not UTF-8…",
	} {
		expect(t, line, read(line, Options{}), want)
	}
}

// Earlier releases skip the lines that are not records, whatever format these look like.
func TestRecordsAreImportedAfterLeadingLinesInOtherFormats(t *testing.T) {
	long := strings.Repeat("x", headBytes)
	for _, title := range []string{
		"a,b\n1,2", "key,value", "A=1", "[keys]", "// keys", "```", `{"a":"1"}`, `{"key":"cut`, "BZh9", "caf\xe9",
		strings.Repeat("# "+long[:1000]+"\n", 300), strings.Repeat(`{"id":"`+long[:1000]+"\"}\n", 300), strings.Repeat(long[:1000]+"\n", 300),
	} {
		for _, value := range []string{"v", long} {
			got := read(title+"\n"+`{"value":"`+value+`","key":"k"}`+"\n", Options{})
			if !strings.HasPrefix(got, "failed: line 1: ") || !strings.HasSuffix(got, "\nk="+value+"\n") {
				t.Errorf("%.20q, a value of %d bytes: got %.300s", title, len(value), got)
			}
		}
	}
	expect(t, "a long first record", read(`{"value":"`+long+`","key":"k"}`, Options{}), "k=x…")
}
