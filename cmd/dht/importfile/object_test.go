package importfile

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"

	"pipelinedht/httpapi/record"
)

func FuzzObjectsAgreeWithJSON(f *testing.F) {
	for _, text := range []string{
		`{}`, "{ \"a\" :\t[ 1 ,\r\n2 ] , \"\\u0062\":1}", `{"\" " : "\\" , "}":{"]":"\\\" <\u2028"}, "":null }`,
		`{"key":"k","value": {"a":1}}`, `{"id":{"value":[]},"key":"k","value":"v"}`, `{"value":[],"key":"k","value":"v"}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		_, hasDocument := recordWithDocument(text)
		if _, err := record.ParseOperation(text); hasDocument && err == nil {
			t.Errorf("%q is an ordinary record", text)
		}

		obj, err := parseObject(text)
		if err != nil {
			return
		}
		got := make(map[string]json.RawMessage)
		for i, name := range obj.names {
			got[name] = obj.values[i]
		}
		var want map[string]json.RawMessage
		if err := json.Unmarshal(obj.text, &want); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got the members %s, want %s, %v", text, got, want, err)
		}

		var compacted bytes.Buffer
		if err := json.Compact(&compacted, obj.text); err != nil || !bytes.Equal(compact(obj.text), compacted.Bytes()) {
			t.Errorf("%q: got %q, want %q, %v", text, compact(obj.text), &compacted, err)
		}
	})
}
