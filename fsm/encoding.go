package fsm

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// Commands, snapshots and RPCs between nodes are JSON in an envelope:
//
//	version   1 byte, formatVersion
//	checksum  4 bytes, big endian: CRC-32C of version and JSON
//	JSON
//
// JSON is readable, and fast enough because none of them is on the path of a client's request. The checksum protects an
// entry end to end, from its proposer to every node that applies it.
const (
	formatVersion  = 1
	checksumOffset = 1
	headerLen      = 5
)

var (
	// ErrNewerFormat means that a newer release wrote a log entry or snapshot. Run that release, or a later one.
	ErrNewerFormat = errors.New("written by a newer version of the program")

	errCorrupt = errors.New("corrupt encoding")
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

func checksum(version byte, body []byte) uint32 {
	return crc32.Update(crc32.Checksum([]byte{version}, castagnoli), castagnoli, body)
}

func seal(v any) []byte {
	body := marshal(v)
	b := make([]byte, 0, headerLen+len(body))
	b = binary.BigEndian.AppendUint32(append(b, formatVersion), checksum(formatVersion, body))
	return append(b, body...)
}

func unseal(b []byte, v any) error {
	switch {
	case len(b) < headerLen || checksum(b[0], b[headerLen:]) != binary.BigEndian.Uint32(b[checksumOffset:]):
		return fmt.Errorf("%w: %d bytes fail their checksum", errCorrupt, len(b))
	case b[0] != formatVersion:
		return fmt.Errorf("%w: format %d, but this release reads format %d", ErrNewerFormat, b[0], formatVersion)
	}
	if err := json.Unmarshal(b[headerLen:], v); err != nil {
		return fmt.Errorf("%w: %w", errCorrupt, err)
	}
	return nil
}

// marshal encodes one of this package's types, which cannot fail.
func marshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}
