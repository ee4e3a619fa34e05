package repository

import (
	"cmp"
	"context"
	"slices"

	"pipelinedht/cmd/dht/objstore"
)

// Check reads and verifies every object. It returns the points, with Err set on those that cannot be restored, and one
// error for each missing or corrupt object. err is set if the check itself failed. progress, which may be nil, receives
// byte counts. Check can run concurrently with a writer.
func Check(ctx context.Context, store objstore.Store, progress func(done, total int64)) (points []Point, damage []error, err error) {
	points, err = List(ctx, store)
	if err != nil {
		return nil, nil, err
	}
	return check(ctx, store, points, progress)
}

// CheckPoint is like Check, but verifies only p and the points that it depends on.
func CheckPoint(ctx context.Context, store objstore.Store, p Point, progress func(done, total int64)) (points []Point, damage []error, err error) {
	points, err = listUpTo(ctx, store, p)
	if err != nil {
		return nil, nil, err
	}
	return check(ctx, store, points, progress)
}

func check(ctx context.Context, store objstore.Store, points []Point, progress func(done, total int64)) (_ []Point, damage []error, err error) {
	if err := verify(ctx, store, points, 0, progress); err != nil {
		return nil, nil, err
	}

	now, err := readCatalog(ctx, store, chainPrefix)
	if err != nil {
		return nil, nil, err
	}
	points = slices.DeleteFunc(points, func(p Point) bool { // do not report chains that expired during the check
		return !slices.ContainsFunc(now.chains, func(c chain) bool { return c.number() == p.chain })
	})

	for _, p := range points {
		if p.Err != nil && !slices.Contains(damage, p.Err) {
			damage = append(damage, p.Err)
		}
	}
	return points, damage, nil
}

// verify reads the given points, which must form complete chains, and sets Err on each point that is corrupt or has a
// corrupt ancestor. It skips points[:known], which were verified earlier.
func verify(ctx context.Context, store objstore.Store, points []Point, known int, progress func(done, total int64)) error {
	stored := withPieces(points[known:])
	lastKnown := points[max(known-1, 0):known] // its manifest is needed to validate the next point
	all, err := readManifests(ctx, store, slices.Concat(lastKnown, stored))
	if err != nil {
		return err
	}

	damage := make(map[string]error) // keyed by point ID
	var readable []*manifest
	for _, p := range stored {
		m, err := all.get(p.ID)
		damage[p.ID] = err
		if err == nil {
			readable = append(readable, m)
		}
	}

	err = readEach(ctx, store, readable, progress, func(data dataReader, m *manifest) error {
		_, err := data.scan(m, nil)
		if err != nil && !isCorruption(err) {
			return err
		}
		_, parentErr := all.parent(m)
		damage[m.ID] = cmp.Or(err, parentErr, damage[m.Parent])
		return nil
	})

	for i, p := range points {
		points[i].Err = damage[p.ID]
	}
	return err
}
