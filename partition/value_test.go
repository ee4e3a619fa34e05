package partition

import (
	"bytes"
	"testing"
)

func TestContentIgnoresUnknownFields(t *testing.T) {
	for _, mediaType := range []string{"", "text/plain"} {
		value := Content{Bytes: []byte("hello"), MediaType: mediaType}.Value()
		fields := value[len(value)-1]
		value = append(value[:len(value)-1], "sealed\x00\x06\x02"...) // as if one more field were known
		got, err := ContentOf(append(value, fields+1))
		if err != nil || string(got.Bytes) != "hello" || got.MediaType != mediaType {
			t.Errorf("of type %q: got %+v, %v", mediaType, got, err)
		}
	}
}

func FuzzContent(f *testing.F) {
	f.Add([]byte("hello"), "text/plain")
	f.Add([]byte{}, "")
	f.Add([]byte("\x00\x00\x01\x01"), "")
	f.Fuzz(func(t *testing.T, b []byte, mediaType string) {
		ContentOf(b) // must not panic
		if len(mediaType) > MaxMediaType {
			return
		}
		got, err := ContentOf(Content{Bytes: bytes.Clone(b), MediaType: mediaType}.Value())
		if err != nil || !bytes.Equal(got.Bytes, b) || got.MediaType != mediaType {
			t.Errorf("%q of type %q came back as %+v, %v", b, mediaType, got, err)
		}
	})
}
