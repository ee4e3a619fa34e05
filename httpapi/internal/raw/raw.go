// Package raw implements a response format that carries values without JSON escaping. Our clients request it for
// listings, batches and transactions.
//
// A response is a sequence of items, each followed by a newline. An item is either a line of JSON, as in package
// record, or a raw record. Numbers are big-endian:
//
//	offset  bytes  field
//	0       1      zero, which cannot start a line of JSON
//	1       1      length of the media type
//	2       4      length of the key; never 0
//	6       4      length of the value
//	10      4      TTL in seconds; 0 means no expiry
//	14      8      version
//	22      8      modification time in Unix seconds
//	30             media type, key and value
//
// Only values that were read successfully become raw records. Errors, common prefixes, missing keys and the results of
// writes remain JSON. NDJSON is thus a subset of the format, so the same parser reads responses from behind proxies
// that rewrite Accept or Content-Type.
//
// Released clients depend on this layout. A different layout needs a new media type.
package raw

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"time"
	"unicode/utf8"

	"pipelinedht/httpapi/record"
	"pipelinedht/httpapi/record/lines"
)

// MediaType identifies the format in the Accept and Content-Type headers.
const MediaType = "application/vnd.dht.raw"

// marker is the first byte of a raw record.
const marker = 0

// Layout of a raw record's header.
const (
	typeLenOffset  = 1
	keyLenOffset   = 2
	valueLenOffset = 6
	ttlOffset      = 10
	versionOffset  = 14
	modifiedOffset = 22
	headerBytes    = 30
)

// maxPreallocated is the most memory, in bytes, that Read allocates for data that has not arrived yet.
const maxPreallocated = 1 << 20

var errMalformed = errors.New("malformed raw record")

// WriteRecord writes an item of a listing, without the newline. w.Flush reports any write error.
func WriteRecord(w *bufio.Writer, r *record.Record) {
	if canEncode(r) {
		encode(w, r)
	} else {
		r.Write(w)
	}
}

// WriteAnswer writes the result of an operation, without the newline. w.Flush reports any write error.
func WriteAnswer(w *bufio.Writer, a *record.Answer) {
	if a.Status == http.StatusOK && canEncode(&a.Record) {
		encode(w, &a.Record)
	} else {
		a.Write(w)
	}
}

// canEncode reports whether r parses to the same result from a raw record as from JSON. The JSON parser drops a media
// type that is not plain text.
func canEncode(r *record.Record) bool {
	hasPlainType := len(r.Type) <= math.MaxUint8 && utf8.ValidString(r.Type) && !record.HasC1(r.Type)
	return r.Key != "" && r.Value != nil && hasPlainType && r.TTL <= math.MaxUint32*time.Second
}

func encode(w *bufio.Writer, r *record.Record) {
	var ttl int64
	if r.TTL != 0 {
		ttl = record.Seconds(r.TTL)
	}

	header := append(w.AvailableBuffer(), marker, byte(len(r.Type)))
	header = binary.BigEndian.AppendUint32(header, uint32(len(r.Key)))
	header = binary.BigEndian.AppendUint32(header, uint32(len(r.Value)))
	header = binary.BigEndian.AppendUint32(header, uint32(ttl))
	header = binary.BigEndian.AppendUint64(header, r.Version)
	header = binary.BigEndian.AppendUint64(header, uint64(r.Modified.Unix()))
	w.Write(header)
	w.WriteString(r.Type)
	w.WriteString(r.Key)

	// bufio.Writer would pass a large value on in one write. The writers below w apply backpressure and extend their
	// deadlines between writes, so keep each write within the buffer's size.
	for value := r.Value; len(value) > 0; {
		n, err := w.Write(value[:min(len(value), w.Size())])
		if err != nil {
			return
		}
		value = value[n:]
	}
}

func isRaw(item []byte) bool { return len(item) > 0 && item[0] == marker }

// sizeOf returns the size that a header declares for its record, including the header and the newline.
func sizeOf(header []byte) int64 {
	keyLen := binary.BigEndian.Uint32(header[keyLenOffset:])
	valueLen := binary.BigEndian.Uint32(header[valueLenOffset:])
	return headerBytes + int64(header[typeLenOffset]) + int64(keyLen) + int64(valueLen) + 1
}

// Cut splits body after its first item. If the item is truncated, Cut returns all of body, and leaves the error to
// ParseRecord or ParseAnswer.
func Cut(body []byte) (item, rest []byte) {
	size := len(body)
	if !isRaw(body) {
		size = cmp.Or(bytes.IndexByte(body, '\n')+1, size)
	} else if size >= headerBytes {
		size = int(min(int64(size), sizeOf(body)))
	}
	return body[:size], body[size:]
}

// Read reads one item of up to lines.MaxBytes. The item is valid only until the next read from in.
func Read(in *bufio.Reader) ([]byte, error) {
	first, err := in.Peek(1)
	if err != nil {
		return nil, err
	}
	if !isRaw(first) {
		return lines.Read(in)
	}

	item, err := readRecord(in)
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return item, err
}

func readRecord(in *bufio.Reader) (item []byte, err error) {
	header, err := in.Peek(headerBytes)
	if err != nil {
		return nil, err
	}

	switch size := sizeOf(header); {
	case size <= int64(in.Size()):
		item, err = in.Peek(int(size))
		_, _ = in.Discard(len(item)) // cannot fail after Peek
	case size <= maxPreallocated:
		item = make([]byte, size)
		_, err = io.ReadFull(in, item)
	case size <= lines.MaxBytes:
		item, err = lines.ReadAll(io.LimitReader(in, size))
		if err == nil && int64(len(item)) < size {
			err = io.ErrUnexpectedEOF
		}
	default:
		err = fmt.Errorf("the record is %w", lines.ErrTooLong)
	}
	return item, err
}

// ParseRecord parses an item of a listing. The result shares no memory with item, so a caller that retains one value
// does not keep the whole response alive.
func ParseRecord(item []byte) (record.Record, error) {
	if !isRaw(item) {
		return record.Parse(item)
	}
	if len(item) < headerBytes || int64(len(item)) < sizeOf(item) {
		return record.Record{}, io.ErrUnexpectedEOF
	}

	keyStart := headerBytes + int(item[typeLenOffset])
	valueStart := keyStart + int(binary.BigEndian.Uint32(item[keyLenOffset:]))
	valueEnd := sizeOf(item) - 1
	if keyStart == valueStart || string(item[valueEnd:]) != "\n" {
		return record.Record{}, errMalformed
	}

	return record.Record{
		Type:     string(item[headerBytes:keyStart]),
		Key:      string(item[keyStart:valueStart]),
		Value:    bytes.Clone(item[valueStart:valueEnd]),
		TTL:      time.Duration(binary.BigEndian.Uint32(item[ttlOffset:])) * time.Second,
		Version:  binary.BigEndian.Uint64(item[versionOffset:]),
		Modified: time.Unix(int64(binary.BigEndian.Uint64(item[modifiedOffset:])), 0).UTC(),
	}, nil
}

// ParseAnswer parses the result of an operation. The result shares no memory with item.
func ParseAnswer(item []byte) (record.Answer, error) {
	if !isRaw(item) {
		return record.ParseAnswer(item)
	}

	r, err := ParseRecord(item)
	if err != nil {
		return record.Answer{}, err
	}
	r.Modified = time.Time{} // record.ParseAnswer does not set it either
	return record.Answer{Status: http.StatusOK, Record: r}, nil
}
