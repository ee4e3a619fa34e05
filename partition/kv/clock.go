package kv

import (
	"context"

	"pipelinedht/partition"
)

// Time returns the time of the clock that BatchOptions.Deadline refers to. Any authenticated caller may read it.
func (s *Service) Time(ctx context.Context, c Caller) (partition.Time, error) {
	if err := s.Authorize(c, AnyToken, ""); err != nil {
		return 0, err
	}
	return s.table.Time(ctx)
}
