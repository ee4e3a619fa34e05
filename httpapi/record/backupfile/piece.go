package backupfile

import (
	"errors"
	"io"
)

// Piece is an output that turns an increment into a piece of a full backup. It first gets the changes of the partitions
// that earlier pieces have, and then whole partitions for as long as it has room.
type Piece interface {
	io.Writer
	// Lacks reports whether no earlier piece has a partition.
	Lacks(partition int) bool
	// HasRoom is called before each such partition is read, by several goroutines.
	HasRoom() bool
	// Took is called when such a partition has been written.
	Took(partition, keys int)
}

// ErrNoPieces means that the cluster is below partition.PieceLevel.
var ErrNoPieces = errors.New("the cluster cannot be backed up in pieces yet")

// PiecesNotice precedes the increment that ends a backup in pieces. That file has the name of a whole backup, and the
// notice makes zstd and all releases refuse to read it as one.
const PiecesNotice = "This backup is in pieces: give the whole repository to dht restore.\n"

var errInPieces = errors.New("the file is only the end of a backup in pieces: restore from the repository that it belongs to")
