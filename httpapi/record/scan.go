package record

import (
	"bytes"
	"encoding/base64"
	"math"
	"strconv"
	"time"
	"unicode/utf8"
)

// This file is the fast path for parsing records, operations, answers and events. It reads an ordinary line in one
// pass: a flat object whose members are known, valid and unique. Any other line falls back to encoding/json, so the
// slow path alone decides what is rejected and with which error. FuzzScannerAgreesWithJSON compares the two paths.

// memberSet is a bit set of JSON members. Members that fill the same field, such as "key" and "key64", share a bit.
type memberSet uint16

const (
	memberKey memberSet = 1 << iota
	memberValue
	memberETag
	memberType
	memberTTL
	memberModified
	memberOp
	memberIfMatch
	memberIfNoneMatch
	memberBy
	memberMin
	memberMax
	memberStatus
	memberFound
	memberEvent
	memberPartition

	recordMembers    = memberKey | memberValue | memberETag | memberType | memberTTL | memberModified
	operationMembers = recordMembers | memberOp | memberIfMatch | memberIfNoneMatch | memberBy | memberMin | memberMax
	answerMembers    = recordMembers | memberStatus | memberFound
	eventMembers     = recordMembers | memberEvent | memberPartition
)

func scanRecord(text []byte) (Record, bool) {
	var s scanner
	ok := s.scan(text, memberKey, recordMembers) && s.parseModified()
	return s.Record, ok
}

func scanOperation(text []byte) (Operation, bool) {
	s := scanner{mayAlias: true}
	ok := s.scan(text, memberKey, operationMembers)
	return s.Operation, ok
}

func scanAnswer(text []byte) (Answer, bool) {
	var s scanner
	ok := s.scan(text, memberStatus, answerMembers)
	return Answer{Status: s.status, Missing: s.missing, Record: s.Record}, ok
}

func scanEvent(text []byte) (Event, bool) {
	s := scanner{partition: -1}
	ok := s.scan(text, memberKey, eventMembers) && s.parseModified()
	e := Event{Kind: EventKind(s.Event), Partition: s.partition, Record: s.Record}
	return e, ok && (e.Kind == EventPut || e.Kind == EventDelete)
}

// scanner parses one flat JSON object in a single pass, without encoding/json.
type scanner struct {
	mayAlias      bool   // the parsed value may alias the input
	rest          []byte // unread input
	free          []byte // buffer for unescaped strings; once allocated, at least wordBytes longer than rest
	needsFallback bool   // the line must be parsed by encoding/json

	// These are the members that were read.
	Operation
	modified  []byte
	status    int
	missing   bool
	partition int
}

// scan parses text, and reports whether it is a flat JSON object with all required members and only allowed ones. If
// not, the caller falls back to encoding/json.
func (s *scanner) scan(text []byte, required, allowed memberSet) bool {
	s.rest = text
	s.require(s.accept('{'))

	var seen memberSet
	for more := true; more && !s.needsFallback; more = s.accept(',') {
		name := s.plainString()
		s.require(s.accept(':'))
		member := s.member(name)
		s.require(member&allowed != 0 && member&seen == 0)
		seen |= member
	}

	s.require(s.accept('}'))
	s.skipSpace()
	return !s.needsFallback && len(s.rest) == 0 && seen&required == required && utf8.Valid(text)
}

// member reads the value of the named member, and returns its memberSet bit, or 0 for an unknown name.
func (s *scanner) member(name []byte) memberSet {
	switch string(name) {
	case "key", "prefix":
		s.Key = s.string()
		s.IsPrefix = string(name) == "prefix"
		return memberKey
	case "key64":
		s.Key = string(s.base64())
		return memberKey
	case "value":
		s.Value = s.bytes(s.mayAlias)
		return memberValue
	case "value64":
		s.Value = s.base64()
		return memberValue
	case "etag":
		s.Version = s.version()
		return memberETag
	case "type":
		s.Type = s.string()
		return memberType
	case "ttl":
		s.TTL = time.Duration(s.integer(0, int64(maxTTL/time.Second))) * time.Second
		return memberTTL
	case "modified":
		s.modified = s.plainString()
		return memberModified

	case "op":
		s.Op = s.string()
		return memberOp
	case "if-match":
		s.IfMatch = s.string()
		s.require(s.IfMatch != "")
		return memberIfMatch
	case "if-none-match":
		s.IfNoneMatch = s.string()
		s.require(s.IfNoneMatch != "")
		return memberIfNoneMatch
	case "by":
		s.By = new(s.integer(math.MinInt64, math.MaxInt64))
		return memberBy
	case "min":
		s.Min = new(s.integer(math.MinInt64, math.MaxInt64))
		return memberMin
	case "max":
		s.Max = new(s.integer(math.MinInt64, math.MaxInt64))
		return memberMax

	case "status":
		s.status = int(s.integer(1, math.MaxInt))
		return memberStatus
	case "found":
		s.rest, s.missing = bytes.CutPrefix(s.rest, []byte("false"))
		s.require(s.missing) // nodes send no other value
		return memberFound

	case "event":
		s.Event = s.string()
		return memberEvent
	case "partition":
		s.partition = int(s.integer(0, math.MaxInt))
		return memberPartition
	}
	return 0
}

// parseModified sets s.Modified, and returns false if the "modified" member is invalid. Operations and answers skip
// this step.
func (s *scanner) parseModified() bool {
	return s.modified == nil || s.Modified.UnmarshalText(s.modified) == nil
}

// require abandons the scan unless ok is true. It discards the remaining input, so later steps need no error checks.
func (s *scanner) require(ok bool) {
	if !ok {
		s.needsFallback = true
		s.rest = nil
	}
}

func (s *scanner) skipSpace() {
	for len(s.rest) > 0 && isSpace(s.rest[0]) {
		s.rest = s.rest[1:]
	}
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\r' || c == '\t' }

// accept skips white space, and reads c if it comes next.
func (s *scanner) accept(c byte) bool {
	s.skipSpace()
	if len(s.rest) == 0 || s.rest[0] != c {
		return false
	}
	s.rest = s.rest[1:]
	return true
}

// tryPlainString reads a string without escapes. The result aliases the input, and its capacity includes the closing
// quote. For any other string, it consumes only the opening quote and returns nil.
func (s *scanner) tryPlainString() []byte {
	s.require(s.accept('"'))
	end := plainLength(s.rest)
	if end == len(s.rest) || s.rest[end] != '"' {
		return nil
	}

	text := s.rest[: end : end+1]
	s.rest = s.rest[end+1:]
	return text
}

func (s *scanner) plainString() []byte {
	text := s.tryPlainString()
	s.require(text != nil)
	return text
}

// bytes reads a string, with or without escapes.
func (s *scanner) bytes(mayAlias bool) []byte {
	text := s.tryPlainString()
	switch {
	case text == nil:
		return s.escapedString()
	case mayAlias:
		return text
	}
	return bytes.Clone(text)
}

func (s *scanner) string() string { return string(s.bytes(true)) }

// escapedString decodes a string whose opening quote has been consumed. The result's spare capacity overlaps later
// strings of the line. That is safe because every string except the record's value is copied.
func (s *scanner) escapedString() []byte {
	if s.free == nil {
		s.free = make([]byte, len(s.rest)+max(wordBytes, spareBytes))
	}
	written, read, ok := unescape(s.free, s.rest)
	s.require(ok)
	if !ok {
		return nil
	}

	text := s.free[:written]
	s.free = s.free[written:]
	s.rest = s.rest[read:]
	return text
}

func (s *scanner) base64() []byte {
	text := s.bytes(true)
	decoded := make([]byte, base64.StdEncoding.DecodedLen(len(text))+spareBytes)
	n, err := base64.StdEncoding.Decode(decoded, text)
	s.require(err == nil)
	return decoded[:n]
}

func (s *scanner) version() uint64 {
	version, err := strconv.ParseUint(string(s.plainString()), 10, 64)
	s.require(err == nil)
	return version
}

func (s *scanner) integer(lowest, highest int64) int64 {
	s.skipSpace()
	digits := bytes.TrimPrefix(s.rest, []byte("-"))
	count := 0
	for count < len(digits) && '0' <= digits[count] && digits[count] <= '9' {
		count++
	}

	end := len(s.rest) - len(digits) + count
	n, err := strconv.ParseInt(string(s.rest[:end]), 10, 64)
	s.rest = s.rest[end:]
	hasLeadingZero := count > 1 && digits[0] == '0'
	s.require(err == nil && !hasLeadingZero && lowest <= n && n <= highest)
	return n
}
