package frame

import (
	"bufio"
	"bytes"
	"net/http"
	"net/textproto"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
)

func TestFrameWireFormatIsStable(t *testing.T) {
	head := AppendField([]byte("POST /db/k\n"), "A", "b\nc")
	got := Preface + string(Append(nil, Request, 258, head, []byte("v")))

	const want = "\x00dht-merge\r\n" + "\x01" + "\x00\x00\x00\x00\x00\x00\x01\x02" + "\x00\x00\x00\x11" + "\x00\x00\x00\x01" + "POST /db/k\nA:b c\nv"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzReader(f *testing.F) {
	f.Add(Append(Append(nil, Request, 1, []byte("GET /db/k\n"), []byte("v")), Cancel, 1, nil, nil))
	f.Add(Append(nil, Response, 1, nil, make([]byte, MaxBody+1)))
	f.Fuzz(func(t *testing.T, input []byte) {
		in := NewReader(iotest.HalfReader(bytes.NewReader(input)))
		var again []byte
		for got, err := in.Next(); err == nil; got, err = in.Next() {
			if len(got.Head) > MaxHead || len(got.Body) > MaxBody {
				t.Fatalf("got a frame of %d and %d bytes", len(got.Head), len(got.Body))
			}
			again = Append(again, got.Kind, got.ID, []byte(got.Head), got.Body)
		}

		if !bytes.HasPrefix(input, again) {
			t.Errorf("%q was read as %q", input, again)
		}
	})
}

func FuzzFieldsAreAsInHTTP(f *testing.F) {
	for _, seed := range []string{"", "ETag: \"1\" \nprefer:a\nX:\nPrefer:b:c\n", "A:\x00\n", " A:b\n", "A:b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got := make(http.Header)
		err := ParseFields(got, text)
		if err != nil {
			return
		}

		want, err := textproto.NewReader(bufio.NewReader(strings.NewReader(text + "\n"))).ReadMIMEHeader()
		if err != nil || !reflect.DeepEqual(got, http.Header(want)) {
			t.Errorf("%q: got %q, want %q, %v", text, got, want, err)
		}
	})
}
