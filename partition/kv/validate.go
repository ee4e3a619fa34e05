package kv

import (
	"strings"
	"time"
	"unicode/utf8"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

const (
	// MaxKey is the maximum length of a new key, in bytes. The replication log contains keys, and the whole log must
	// fit into the first chunk of a transfer (maxLogRecords in partition/replica), so longer keys would require a
	// shorter log.
	MaxKey = 4 << 10
	// MaxLegacyKey is the maximum length of keys stored by release 0.1.0, which can still be read, deleted and
	// restored. A replication log holds only a few such keys, so it stays small enough.
	MaxLegacyKey = 64 << 10
	MaxTTL       = 100 * 365 * 24 * time.Hour
)

var errEmptyKey = errorf(Invalid, "empty key")

// CheckKey rejects a key that is empty, too long or reserved. The length limit is MaxKey if the operation may create
// the key, and MaxLegacyKey otherwise.
func CheckKey(key string, mayCreate bool) error {
	limit := MaxLegacyKey
	if mayCreate {
		limit = MaxKey
	}

	switch {
	case key == "":
		return errEmptyKey
	case len(key) > limit:
		return errorf(KeyTooLong, "key of %d bytes: at most %d are allowed", len(key), limit)
	case txn.IsHidden(key):
		return errorf(Invalid, "the first %d bytes of this key are reserved for the records of transactions", len(txn.HiddenPrefix))
	}
	return nil
}

// CheckValueSize rejects a value larger than Limits.ValueBytes.
func (s *Service) CheckValueSize(bytes int) error {
	if bytes > s.limits.ValueBytes {
		return errorf(ValueTooLarge, "value of %d bytes: at most %d are allowed", bytes, s.limits.ValueBytes)
	}
	return nil
}

// CheckMediaType rejects a media type that is too long or could not be returned in a header.
func CheckMediaType(mediaType string) error {
	isControl := func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }
	switch {
	case !utf8.ValidString(mediaType) || strings.ContainsFunc(mediaType, isControl):
		return errorf(Invalid, "Content-Type is not UTF-8, or has control characters")
	case len(mediaType) > partition.MaxMediaType:
		return errorf(Invalid, "Content-Type of %d bytes: at most %d are allowed", len(mediaType), partition.MaxMediaType)
	}
	return nil
}

// CheckTTL rejects a TTL longer than MaxTTL.
func CheckTTL(ttl time.Duration) error {
	if ttl > MaxTTL {
		return errorf(Invalid, "the ttl is more than 100 years: give 0 for no expiry")
	}
	return nil
}

// CheckBounds rejects an add whose minimum exceeds its maximum.
func CheckBounds(add partition.Add) error {
	if add.Min != nil && add.Max != nil && *add.Min > *add.Max {
		return errorf(Invalid, "min (%d) is greater than max (%d)", *add.Min, *add.Max)
	}
	return nil
}
