package storage

import (
	"fmt"
	"io"

	"pipelinedht/partition"
)

// View is a point-in-time snapshot of one replica. It pins all that is overwritten or deleted while it is open, so
// close it soon, and before its Store.
type View struct {
	reader
	closer io.Closer
}

// View opens a snapshot of a replica. Do not read other slots through it.
func (s *Store) View(slot Slot) *View {
	from, closer := s.engine.view(slot)
	return &View{reader{from, s.failure}, closer}
}

// Position returns the replica's position in the snapshot, or ErrNoReplica.
func (v *View) Position(s Slot) (partition.Position, error) { return v.position(s) }

// Close releases the snapshot.
func (v *View) Close() error {
	if err := v.closer.Close(); err != nil {
		return fmt.Errorf("close view: %w", err)
	}
	return nil
}
