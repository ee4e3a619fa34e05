package txn

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
)

// Intents and receipts are stored as records under hidden keys, in the partition of the user key that they concern.
// Logs and transfers carry them like any other record, but the store keeps them out of scans of user keys.
//
//	intent     HiddenPrefix | 'i' | the locked key
//	receipt    HiddenPrefix | 'r' | Name

// HiddenPrefix starts every hidden key. It is random, to avoid collisions with user keys written by earlier releases,
// and is part of the stored format.
const HiddenPrefix = "\xff\x9c\x41\xe7\x0b\xd2\x68\xb5\x1e\x83\xfa\x37\xc9\x54\xad\x06"

// Key prefixes of intents and receipts. Intents are in [IntentPrefix, ReceiptPrefix), and receipts sort last.
const (
	IntentPrefix  = HiddenPrefix + "i"
	ReceiptPrefix = HiddenPrefix + "r"
)

// IsHidden reports whether a key belongs to the protocol, and not to a user.
func IsHidden[K string | []byte](key K) bool {
	return len(key) >= len(HiddenPrefix) && string(key[:len(HiddenPrefix)]) == HiddenPrefix
}

// IntentKey returns the hidden key of the intent on a user's key.
func IntentKey(key []byte) []byte { return hiddenKey(IntentPrefix, key) }

// LockedKey returns the user key that an intent locks. ok is false if intentKey is not the key of an intent.
func LockedKey(intentKey []byte) (key []byte, ok bool) {
	return bytes.CutPrefix(intentKey, []byte(IntentPrefix))
}

// Name identifies a receipt.
type Name [16]byte

func (n *Name) ReceiptKey() []byte { return hiddenKey(ReceiptPrefix, n[:]) }

func hiddenKey(prefix string, rest []byte) []byte {
	return append(append(make([]byte, 0, len(prefix)+len(rest)), prefix...), rest...)
}

// nameOf hashes parts into a receipt name. The hash is cryptographic, so that a client cannot construct a collision
// with another client's receipt.
func nameOf(parts ...[]byte) Name {
	text := make([]byte, 0, 256)
	for _, part := range parts {
		text = append(binary.AppendUvarint(text, uint64(len(part))), part...)
	}
	sum := sha256.Sum256(text)
	return Name(sum[:])
}
