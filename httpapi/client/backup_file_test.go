package client_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"pipelinedht/httpapi/client"
)

func TestOpenBackupDetectsAllCorruption(t *testing.T) {
	simulated(t, func(t *testing.T) {
		complete := makeBackup(t, time.Now())
		content := func(b *client.OpenedBackup) (text string) {
			for o, err := range b.Operations(client.Restoring{}) {
				text += fmt.Sprint(o.Key, o.Version, string(o.Value), o.Type, err)
			}
			return text
		}

		b, err := client.OpenBackup(bytes.NewReader(complete))
		if err != nil {
			t.Fatal(err)
		}
		want := content(b)

		for at := range complete {
			if _, err := client.OpenBackup(bytes.NewReader(complete[:at])); !errors.Is(err, client.ErrDamaged) {
				t.Errorf("cut off at %d of %d: got %v", at, len(complete), err)
			}

			changed := bytes.Clone(complete)
			changed[at] ^= 1 << (at % 8)
			b, err := client.OpenBackup(bytes.NewReader(changed)) // some bits of the frame header are unused
			if !errors.Is(err, client.ErrDamaged) && (err != nil || content(b) != want) {
				t.Errorf("a bit changed at %d of %d: got %v", at, len(complete), err)
			}
		}

		if _, err := client.OpenBackup(bytes.NewReader(append(bytes.Clone(complete), complete...))); !errors.Is(err, client.ErrDamaged) {
			t.Errorf("one behind the other: got %v", err)
		}
	})
}

// backupFileOf returns a backup file of these lines, with a valid trailer.
func backupFileOf(t *testing.T, lines []byte, keys int) io.ReadSeeker {
	var file bytes.Buffer
	z, err := zstd.NewWriter(&file, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(z, `%s{"event":"end","keys":%d,"sha256":"%x"}`+"\n", lines, keys, sha256.Sum256(lines))
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(file.Bytes())
}

// FuzzBackup opens files with arbitrary lines and a valid checksum.
func FuzzBackup(f *testing.F) {
	const head = `{"event":"backup","format":1,"partitions":2,"time":"2026-12-23T16:40:00Z"}` + "\n"
	f.Add([]byte(head), 0)
	f.Add([]byte(head+`{"event":"snapshot","partition":0,"time":"2026-12-23T16:40:00Z"}`+"\n"+`{"key":"k","value":"v","etag":"7","ttl":5}`+"\n"+
		`{"event":"snapshot","partition":1,"time":"2026-12-23T16:40:00Z"}`+"\n"), 1)
	f.Fuzz(func(t *testing.T, lines []byte, keys int) {
		b, err := client.OpenBackup(backupFileOf(t, lines, keys))
		if err != nil {
			return
		}
		got := 0
		for range b.Operations(client.Restoring{}) {
			got++
		}
		if got > max(keys, 1) { // an error counts as one item
			t.Errorf("a backup of %d keys has %d: %q", keys, got, lines)
		}
	})
}
