package transport_test

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
)

// rawFrame encodes a frame from the documented format, independently of the package's encoder.
func rawFrame(kind byte, id uint64, body string) string {
	summed := string(binary.BigEndian.AppendUint64([]byte{kind}, id)) + body
	head := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	head = binary.BigEndian.AppendUint32(head, crc32.Checksum([]byte(summed), crc32.MakeTable(crc32.Castagnoli)))
	return string(head) + summed
}

func TestMalformedFrameClosesConnection(t *testing.T) {
	cases := map[string]string{
		"garbage":                     strings.Repeat("garbage!", 100),
		"an HTTP request":             "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"a body longer than the lane": rawFrame(1, 0, strings.Repeat("x", 1<<20+1))[:17],
		"a flipped bit":               rawFrame(1, 0, "x")[:17] + "y",
		"a reply from the wrong side": rawFrame(3, 1, ""),
		"an unknown kind":             rawFrame(10, 0, ""),
	}

	for name, text := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := pipenet.New()
				h, ch := collect(1)
				serveNode(t, newAddressBook(), network.Listen("one:1"), 1, h, nil)
				c := rawHandshake(t, network, "one:1", 2, partition.Small)

				start := time.Now()
				go io.WriteString(c, text)
				io.Copy(io.Discard, c)
				if took := time.Since(start); took > 0 {
					t.Errorf("closed after %v, want at once", took)
				}
				if len(ch) > 0 {
					t.Error("a message came through")
				}
			})
		})
	}
}

// The frames are written and read by hand, which pins the wire format.
func TestFrameFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		h, ch := collect(1)
		serveNode(t, newAddressBook(), network.Listen("one:1"), 1, h, nil)
		c := rawHandshake(t, network, "one:1", 2, partition.Small)
		io.WriteString(c, rawFrame(7, 0, "")+rawFrame(1, 0, "a message")+rawFrame(2, 77, "a request"))
		if got := <-ch; got.from != 2 || got.lane != partition.Small || string(got.body) != "a message" {
			t.Errorf("message %+v", got)
		}
		for _, want := range []string{rawFrame(3, 77, "a request"), rawFrame(7, 0, "")} {
			got := make([]byte, len(want))
			if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
				t.Errorf("got %q, error %v; want %q", got, err, want)
			}
		}
	})
}
