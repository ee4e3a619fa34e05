package storage

import (
	"fmt"
	"io"

	"pipelinedht/partition"
)

// View is the content of one copy at one moment. It costs the space of all that is overwritten or deleted
// while it is open, so close it soon, and before its Store.
type View struct {
	reader
	closer io.Closer
}

// View opens a view of a copy at the present moment. It shows no other slot.
func (s *Store) View(slot Slot) *View {
	from, closer := s.engine.view(slot)
	return &View{reader{from, s.failure}, closer}
}

// Position returns where the copy stood, or ErrNoReplica if it did not exist.
func (v *View) Position(s Slot) (partition.Position, error) { return v.position(s) }

// Close ends the view. It must not be used any more.
func (v *View) Close() error {
	if err := v.closer.Close(); err != nil {
		return fmt.Errorf("close view: %w", err)
	}
	return nil
}
