package raftfix

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"math"
	"os"
	"slices"
	"syscall"

	"go.etcd.io/bbolt"
)

// Our checksums cover entries and values, but not the pages that lead to them, and bbolt trusts those. One bad bit there
// can hide the end of the log, hand out a page that is in use, or make a cycle that takes all memory. bbolt's own Check
// follows cycles too. So this file reads bbolt's format, version 2, whose numbers have the machine's byte order:
//
//	page      id 8 | kind 2 | count 2 | further pages 4 | body
//	meta      magic 4 | version 4 | page size 4 | flags 4 | bucket | freelist 8 | pages 8 | transaction 8 | FNV-1a 8
//	branch    for each child: offset 4, key length 4, page 8 | the keys
//	leaf      for each key: is a bucket 4, offset 4, key length 4, value length 4 | the keys, each with its value
//	bucket    root page 8 | sequence 8 | a leaf page, if the root is 0
//	freelist  8 for each free page. If the page's count is 0xffff, the real one comes first
//
// Pages are written before the meta page that leads to them, so no crash can leave a tree that fails here.

const (
	pageHeaderBytes, elementBytes, bucketBytes, metaBytes = 16, 16, 16, 64
	branchPage, leafPage, freelistPage                    = 0x01, 0x02, 0x10
	metaPages                                             = 2
)

var native = binary.NativeEndian

// pageCheck walks the pages of one transaction.
type pageCheck struct {
	file      io.ReaderAt
	pageBytes uint64
	isClaimed []bool // indexed by page; true once found in a tree or the freelist
}

// element is a key of a branch or a leaf.
type element struct {
	key, value []byte
	isBucket   bool
	child      uint64
}

func badPage(id uint64, flaw string) error {
	return fmt.Errorf("%w (page %d %s)", ErrCorrupt, id, flaw)
}

// checkPages opens the database file behind tx, so that check can read its raw pages.
func checkPages(tx *bbolt.Tx, check func(c *pageCheck, transaction uint64) error) error {
	file, err := os.Open(tx.DB().Path())
	if err != nil {
		return err
	}
	defer file.Close()

	return check(&pageCheck{file: file, pageBytes: uint64(tx.DB().Info().PageSize)}, uint64(tx.ID()))
}

// verifyPages returns ErrCorrupt unless the pages visible to tx form valid trees. Concurrent commits are safe, because
// they do not overwrite those pages.
func verifyPages(tx *bbolt.Tx) error { return checkPages(tx, (*pageCheck).verifyTrees) }

// verifyIsNewest returns ErrCorrupt if bbolt may have silently fallen back to the previous transaction, as it does when
// the newer meta page is corrupt. A crash cannot cause that, because a meta record lies within one sector. There must
// be no concurrent commits.
func verifyIsNewest(tx *bbolt.Tx) error { return checkPages(tx, (*pageCheck).verifyOtherMeta) }

func (c *pageCheck) verifyTrees(transaction uint64) error {
	meta, err := c.readMeta(transaction)
	if err != nil {
		return err
	}
	if transactionOf(meta) != transaction || !hasChecksumFor(meta, transaction) {
		return nil // a later commit has overwritten the meta page
	}

	c.isClaimed = make([]bool, native.Uint64(meta[40:]))
	if err := c.verifyFreelist(native.Uint64(meta[32:])); err != nil {
		return err
	}
	return c.verifyBucket(meta[16:32], c.verifyRootElement)
}

func (c *pageCheck) verifyOtherMeta(transaction uint64) error {
	previous, next := transaction-1, transaction+1
	other, err := c.readMeta(next)
	if err != nil {
		return err
	}

	// The other meta page's transaction ID may itself be corrupt, so also try its checksum with the previous and next
	// IDs. A crash during the file's creation can leave just one valid meta page, which is allowed.
	claimed := transactionOf(other)
	isOlder := hasChecksumFor(other, previous) || (claimed == previous && !hasChecksumFor(other, next))
	if hasChecksumFor(other, claimed) || isOlder || transaction < metaPages {
		return nil
	}
	return badPage(next%metaPages, "is invalid, and may have held the last commit")
}

// readMeta reads the meta page for a transaction ID. bbolt alternates between its two meta pages.
func (c *pageCheck) readMeta(transaction uint64) ([]byte, error) {
	page, err := c.read(transaction%metaPages, pageHeaderBytes+metaBytes)
	if err != nil {
		return nil, err
	}
	return page[pageHeaderBytes:], nil
}

func transactionOf(meta []byte) uint64 { return native.Uint64(meta[48:]) }

// hasChecksumFor reports whether a meta record's checksum would be correct with the given transaction ID.
func hasChecksumFor(meta []byte, transaction uint64) bool {
	sum := fnv.New64a()
	sum.Write(meta[:48])
	sum.Write(native.AppendUint64(nil, transaction))
	return native.Uint64(meta[56:]) == sum.Sum64()
}

func (c *pageCheck) read(id, length uint64) ([]byte, error) {
	buf := make([]byte, length)
	_, err := c.file.ReadAt(buf, int64(id*c.pageBytes))
	if err == io.EOF || errors.Is(err, syscall.EIO) {
		return nil, badPage(id, "cannot be read")
	}
	return buf, err
}

func (c *pageCheck) claim(id uint64) error {
	if id < metaPages || id >= uint64(len(c.isClaimed)) || c.isClaimed[id] {
		return badPage(id, "is out of range, or used twice")
	}
	c.isClaimed[id] = true
	return nil
}

// claimAndRead marks a page and its overflow pages as used, and returns their content.
func (c *pageCheck) claimAndRead(id uint64) ([]byte, error) {
	if err := c.claim(id); err != nil {
		return nil, err
	}
	header, err := c.read(id, pageHeaderBytes)
	if err != nil {
		return nil, err
	}
	if native.Uint64(header) != id {
		return nil, badPage(id, "has the wrong page number")
	}

	further := uint64(native.Uint32(header[12:]))
	for i := range further {
		if err := c.claim(id + 1 + i); err != nil {
			return nil, err
		}
	}
	return c.read(id, (1+further)*c.pageBytes)
}

func (c *pageCheck) verifyFreelist(id uint64) error {
	page, err := c.claimAndRead(id)
	if err != nil {
		return err
	}

	count, ids := uint64(native.Uint16(page[10:])), page[pageHeaderBytes:]
	if count == math.MaxUint16 {
		count, ids = native.Uint64(ids), ids[8:]
	}
	if native.Uint16(page[8:]) != freelistPage || count > uint64(len(ids)/8) {
		return badPage(id, "is not a freelist")
	}

	for free := range slices.Chunk(ids[:8*count], 8) {
		if err := c.claim(native.Uint64(free)); err != nil {
			return err
		}
	}
	return nil
}

// verifyRootElement checks that e is one of raft-boltdb's two buckets, and verifies the bucket. The name matters,
// because raft-boltdb would replace a missing bucket with an empty one.
func (c *pageCheck) verifyRootElement(e element) error {
	isKnown := bytes.Equal(e.key, valuesBucket) || bytes.Equal(e.key, entriesBucket)
	if !isKnown || !e.isBucket || len(e.value) < bucketBytes {
		return fmt.Errorf("%w (%.40q is not a Raft bucket)", ErrCorrupt, e.key)
	}

	return c.verifyBucket(e.value, func(inner element) error {
		if inner.isBucket {
			return fmt.Errorf("%w (%.40q is not a value)", ErrCorrupt, inner.key)
		}
		return nil
	})
}

// verifyBucket calls visit for each element of a bucket's leaves.
func (c *pageCheck) verifyBucket(bucket []byte, visit func(element) error) error {
	if root := native.Uint64(bucket); root != 0 {
		return c.verifyTree(root, nil, nil, visit)
	}
	return c.verifyNode(bucket[bucketBytes:], nil, nil, visit)
}

// verifyTree checks the subtree at page id. Its lowest key must equal first, and all keys must be below upper. Both
// bounds are nil for a root.
func (c *pageCheck) verifyTree(id uint64, first, upper []byte, visit func(element) error) error {
	page, err := c.claimAndRead(id)
	if err != nil {
		return err
	}
	return c.verifyNode(page, first, upper, visit)
}

func (c *pageCheck) verifyNode(page, first, upper []byte, visit func(element) error) error {
	elements, isBranch, ok := parseNode(page)
	if !ok {
		return fmt.Errorf("%w (a page is neither a branch nor a leaf)", ErrCorrupt)
	}

	for i, e := range elements {
		next := upper
		if i+1 < len(elements) {
			next = elements[i+1].key
		}

		var err error
		switch {
		case i == 0 && first != nil && !bytes.Equal(e.key, first), next != nil && bytes.Compare(e.key, next) >= 0:
			err = badPage(native.Uint64(page), "has keys out of order")
		case isBranch:
			err = c.verifyTree(e.child, e.key, next, visit)
		default:
			err = visit(e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// parseNode parses a branch or leaf page. bbolt leaves no gaps within a page, so a corrupt count or length shows up as
// a mismatched offset.
func parseNode(page []byte) (elements []element, isBranch, ok bool) {
	if len(page) < pageHeaderBytes {
		return nil, false, false
	}
	kind, count := native.Uint16(page[8:]), uint64(native.Uint16(page[10:]))
	isBranch = kind == branchPage
	end := pageHeaderBytes + count*elementBytes // the offset at which the next key must start
	if (!isBranch && kind != leafPage) || end > uint64(len(page)) {
		return nil, false, false
	}
	if count == 0 {
		return nil, false, !isBranch && len(bytes.Trim(page[end:], "\x00")) == 0
	}

	for i := range count {
		at := pageHeaderBytes + i*elementBytes
		field := func(n uint64) uint64 { return uint64(native.Uint32(page[at+4*n:])) }
		e, offset, keyBytes, valueBytes := element{isBucket: field(0)&1 != 0}, field(1), field(2), field(3)
		if isBranch {
			e, offset, keyBytes, valueBytes = element{child: native.Uint64(page[at+8:])}, field(0), field(1), 0
		}
		if at+offset != end || end+keyBytes+valueBytes > uint64(len(page)) {
			return nil, false, false
		}

		e.key, e.value = page[end:][:keyBytes], page[end+keyBytes:][:valueBytes]
		elements = append(elements, e)
		end += keyBytes + valueBytes
	}
	return elements, isBranch, true
}
