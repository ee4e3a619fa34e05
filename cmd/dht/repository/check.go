package repository

import (
	"cmp"
	"context"
	"slices"

	"pipelinedht/cmd/dht/objstore"
)

// Check reads and verifies every object. It returns the points, with Err set for those that cannot be restored, and an
// error for each object that is missing or damaged. err means that the check itself has failed. progress, which may be
// nil, counts bytes. A writer may be running.
func Check(ctx context.Context, store objstore.Store, progress func(done, total int64)) (points []Point, damage []error, err error) {
	points, err = List(ctx, store)
	if err != nil {
		return nil, nil, err
	}
	return check(ctx, store, points, progress)
}

// CheckPoint is Check for one point, and those that it builds on.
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
	points = slices.DeleteFunc(points, func(p Point) bool { // what has expired meanwhile is not damaged
		return !slices.ContainsFunc(now.chains, func(c chain) bool { return c.number() == p.chain })
	})

	for _, p := range points {
		if p.Err != nil && !slices.Contains(damage, p.Err) {
			damage = append(damage, p.Err)
		}
	}
	return points, damage, nil
}

// verify reads whole chains. It sets the Err of each point to the damage of its own objects, or else to that of its parent.
// It skips the first points, which are known to be whole.
func verify(ctx context.Context, store objstore.Store, points []Point, known int, progress func(done, total int64)) error {
	stored := withPieces(points[known:])
	lastKnown := points[max(known-1, 0):known] // the next point is compared with its manifest
	all, err := readManifests(ctx, store, slices.Concat(lastKnown, stored))
	if err != nil {
		return err
	}

	damage := make(map[string]error) // by ID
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
		if err != nil && !isDamage(err) {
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
