package txn

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
)

// Intents and receipts are records under hidden keys, in the partition of the key that they are about. So logs and
// transfers carry them like any other record. The store keeps them apart, where no scan of users' keys meets them.
//
//	intent     HiddenPrefix | 'i' | the locked key
//	receipt    HiddenPrefix | 'r' | Name

// HiddenPrefix is random, so that no key of an earlier release has it. It is part of the stored format.
const HiddenPrefix = "\xff\x9c\x41\xe7\x0b\xd2\x68\xb5\x1e\x83\xfa\x37\xc9\x54\xad\x06"

// The bounds of the two kinds: intents are in [IntentPrefix, ReceiptPrefix), and receipts come last.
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

// LockedKey is the inverse of IntentKey.
func LockedKey(intentKey []byte) (key []byte, ok bool) {
	return bytes.CutPrefix(intentKey, []byte(IntentPrefix))
}

// Name identifies a receipt.
type Name [16]byte

// ReceiptKey returns the hidden key of the receipt.
func (n *Name) ReceiptKey() []byte { return hiddenKey(ReceiptPrefix, n[:]) }

func hiddenKey(prefix string, rest []byte) []byte {
	return append(append(make([]byte, 0, len(prefix)+len(rest)), prefix...), rest...)
}

// nameOf hashes its parts. The hash is cryptographic, so that a client cannot aim at the receipt of another.
func nameOf(parts ...[]byte) Name {
	text := make([]byte, 0, 256)
	for _, part := range parts {
		text = append(binary.AppendUvarint(text, uint64(len(part))), part...)
	}
	sum := sha256.Sum256(text)
	return Name(sum[:])
}
