package raw

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// sample is a raw record as released clients expect it.
const sample = "\x00\x03" + "\x00\x00\x00\x01" + "\x00\x00\x00\x02" + "\x00\x00\x00\x1e" +
	"\x00\x00\x00\x00\x00\x00\x00\x07" + "\x00\x00\x00\x00\x00\x00\x01\x00" + "a/b" + "k" + "v\n" + "\n"

var sampleRecord = record.Record{
	Key: "k", Value: []byte("v\n"), Type: "a/b", TTL: 30 * time.Second, Version: 7, Modified: time.Unix(256, 0).UTC(),
}

func itemOf(write func(*bufio.Writer)) []byte {
	var item bytes.Buffer
	w := bufio.NewWriter(&item)
	write(w)
	w.WriteByte('\n')
	w.Flush()
	return item.Bytes()
}

func rawItemOf(r record.Record) []byte { return itemOf(func(w *bufio.Writer) { WriteRecord(w, &r) }) }

func TestLayoutIsStable(t *testing.T) {
	if got := rawItemOf(sampleRecord); string(got) != sample {
		t.Errorf("got %q, want %q", got, sample)
	}
}

func TestParsedRecordSharesNoMemoryWithResponse(t *testing.T) {
	item := []byte(sample)
	got, err := ParseRecord(item)
	clear(item)
	if err != nil || !reflect.DeepEqual(got, sampleRecord) {
		t.Errorf("got %+v, %v, want %+v", got, err, sampleRecord)
	}
}

func TestTruncatedOrMalformedRecordIsRejected(t *testing.T) {
	bodies := []string{
		strings.Repeat("\x00", headerBytes) + "\n", // no key
		strings.Replace(sample, "v\n", "vvv", 1),   // the value is longer than declared
		"<html>502 Bad Gateway</html>\n",
	}
	for length := range len(sample) {
		bodies = append(bodies, sample[:length])
	}

	for _, body := range bodies {
		item, _ := Cut([]byte(body))
		_, recordErr := ParseRecord(item)
		_, answerErr := ParseAnswer(item)
		if recordErr == nil || answerErr == nil {
			t.Errorf("%q: got %v and %v, want errors", body, recordErr, answerErr)
		}
	}
}

func TestReadHandlesShortReadsAndTruncationAtEverySize(t *testing.T) {
	for _, size := range []int{0, 5000, maxPreallocated + 1} {
		want := rawItemOf(record.Record{Key: "k", Value: bytes.Repeat([]byte("\n"), size)})
		body := bytes.Repeat(want, 2)
		in := bufio.NewReader(iotest.HalfReader(bytes.NewReader(body[:len(body)-1])))

		if got, err := Read(in); err != nil || !bytes.Equal(got, want) {
			t.Errorf("value of %d bytes: got an item of %d bytes, %v, want %d", size, len(got), err, len(want))
		}
		if _, err := Read(in); err != io.ErrUnexpectedEOF {
			t.Errorf("truncated value of %d bytes: got %v, want %v", size, err, io.ErrUnexpectedEOF)
		}
	}
}

func TestReadDoesNotAllocateDeclaredLength(t *testing.T) {
	for length, want := range map[uint32]error{100 << 20: io.ErrUnexpectedEOF, math.MaxUint32: lines.ErrTooLong} {
		item := []byte(sample)
		binary.BigEndian.PutUint32(item[valueLenOffset:], length)

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Read(bufio.NewReader(bytes.NewReader(item)))
		runtime.ReadMemStats(&after)

		if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, want) || allocated > maxPreallocated {
			t.Errorf("length %d: got %v after allocating %d bytes, want %v", length, err, allocated, want)
		}
	}
}

// largestWrite is an io.Writer that records the size of the largest write.
type largestWrite int

func (l *largestWrite) Write(p []byte) (int, error) {
	*l = max(*l, largestWrite(len(p)))
	return len(p), nil
}

func TestLargeValueIsWrittenInPieces(t *testing.T) {
	var largest largestWrite
	w := bufio.NewWriter(&largest)
	WriteRecord(w, &record.Record{Key: "k", Value: make([]byte, 1<<20)})
	if int(largest) > w.Size() {
		t.Errorf("wrote %d bytes at once, want at most %d", largest, w.Size())
	}
}

func FuzzRawAgreesWithJSON(f *testing.F) {
	f.Add("k", []byte{}, "", uint64(0), uint64(1))
	f.Add("\x00\xff\n", []byte(sample), "text/plain", uint64(1600*time.Millisecond), uint64(math.MaxUint64))
	f.Add("k", []byte(`"é"`), strings.Repeat("t", 255), uint64(1), uint64(1))
	f.Add("k", []byte("v"), strings.Repeat("t", 256), uint64(0), uint64(1))
	f.Add("k", []byte("v"), "\u0085", uint64(0), uint64(1))
	f.Fuzz(func(t *testing.T, key string, value []byte, mediaType string, ttl, version uint64) {
		r := record.Record{
			Key: key, Value: value, Type: mediaType, TTL: time.Duration(ttl % (1 << 62)), Version: version, Modified: time.Unix(1e9, 9e8),
		}
		want, wantErr := record.Parse(itemOf(r.Write))
		got, err := ParseRecord(rawItemOf(r))
		if err != nil || wantErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v, %v", got, err, want, wantErr)
		}

		for _, a := range []record.Answer{{Status: 200, Record: r}, {Status: 412, Line: 1, Record: r}} {
			want, wantErr := record.ParseAnswer(itemOf(a.Write))
			got, err := ParseAnswer(itemOf(func(w *bufio.Writer) { WriteAnswer(w, &a) }))
			if err != nil || wantErr != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("got %+v, %v, want %+v, %v", got, err, want, wantErr)
			}
		}
	})
}

// For any input, Cut and Read must find the same items, and a raw record that parses must encode to the same bytes.
func FuzzParseResponse(f *testing.F) {
	f.Add([]byte(sample + `{"status":200,"found":false}` + "\n" + sample))
	f.Add([]byte("\x00" + strings.Repeat("\xff", 40)))
	f.Fuzz(func(t *testing.T, body []byte) {
		in := bufio.NewReaderSize(iotest.OneByteReader(bytes.NewReader(body)), 2*headerBytes)
		for len(body) > 0 {
			var item []byte
			item, body = Cut(body)
			streamed, readErr := Read(in)
			if readErr == nil && !bytes.Equal(streamed, item) {
				t.Fatalf("Read returned %q, and Cut %q", streamed, item)
			}

			r, err := ParseRecord(item)
			if err != nil || !isRaw(item) {
				continue
			}
			if again := itemOf(func(w *bufio.Writer) { encode(w, &r) }); readErr != nil || !bytes.Equal(again, item) {
				t.Fatalf("%q was encoded again as %q; Read returned %v", item, again, readErr)
			}
		}
	})
}
