package importfile

import (
	"bytes"
	"encoding/json"
	"testing"
)

func FuzzCompactAgreesWithJSON(f *testing.F) {
	for _, text := range []string{`1`, ` " a " `, "{ \"a\" :\t[ 1 ,\r\n2 ] }\n", `[ "\" " , "\\" , "\\\" <\u2028" ]`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var want bytes.Buffer
		if json.Compact(&want, text) == nil && !bytes.Equal(compact(text), want.Bytes()) {
			t.Errorf("%q: got %q, want %q", text, compact(text), &want)
		}
	})
}
