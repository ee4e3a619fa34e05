package repository

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/soak"
)

// simulation backs a world up in pieces, again and again, while clients write. Nodes fail, partitions lose their journals,
// the cluster is rolled back, the store fails, and the command is killed. Each point must restore to exactly its cut.
type simulation struct {
	*world
	bug    func(*modelCut) // nil, or what is done wrong with each piece
	outage int             // how many more requests the store fails

	isChecked map[string]bool
	inPieces  int // full points
	violation error
}

func simulate(t *testing.T, seed uint64, chains int, bug func(*modelCut)) error {
	s := &simulation{world: newWorld(t), bug: bug, isChecked: make(map[string]bool)}
	s.random = rand.New(rand.NewPCG(seed, 0))
	s.cut.Partitions = 9
	s.isUnreliable = true
	s.onRead = s.disturb
	faults := rand.New(rand.NewPCG(seed, 1)) // the store runs in other goroutines
	s.store.intercept = func(apply func()) error { return s.serve(faults, apply) }

	for round := 0; s.inPieces < chains && s.violation == nil; round++ {
		if round == 100*chains {
			t.Fatalf("seed %d: only %d full backups have ended", seed, s.inPieces)
		}
		err := s.fill(AddOptions{})
		if err == nil {
			_, err = s.add(AddOptions{})
		}
		s.checkNewPoints(err)
		if err != nil && s.random.IntN(2) == 0 {
			s.restart()
		}
	}
	return s.violation
}

// serve fails some requests in a row, of which any may take effect.
func (s *simulation) serve(faults *rand.Rand, apply func()) error {
	if s.outage == 0 && faults.IntN(30) == 0 {
		s.outage = 1 + faults.IntN(4)
	}
	if s.outage == 0 || faults.IntN(3) == 0 {
		apply()
	}
	if s.outage == 0 {
		return nil
	}
	s.outage--
	return errKilled
}

// disturb is what happens while a cut is open.
func (s *simulation) disturb(c *modelCut) error {
	for range 10 {
		s.keys[fmt.Sprint("k", s.random.IntN(50))] = s.noise(20)
		delete(s.keys, fmt.Sprint("k", s.random.IntN(100)))
	}
	if s.random.IntN(50) == 0 {
		s.keys = maps.Clone(s.history[s.random.IntN(len(s.history))])
		s.voidBefore = len(s.history)
	}

	if c.piece != nil && s.random.IntN(2) == 0 {
		_, err := s.addIncrement()
		s.checkNewPoints(err)
		_, err = s.writer.Expire(s.t.Context(), time.Minute, nil)
		s.checkNewPoints(err)
	}
	if c.piece != nil && s.bug != nil {
		s.bug(c)
	}
	if s.random.IntN(10) == 0 {
		return client.ErrViewLost
	}
	return nil
}

// checkNewPoints is the oracle, after a step with this result. It also finds the points whose writer has seen an error.
func (s *simulation) checkNewPoints(result error) {
	expected := []error{nil, errKilled, client.ErrViewLost, errUnusablePieces, ErrNeedsPieces}
	if !slices.ContainsFunc(expected, func(err error) bool { return errors.Is(result, err) }) {
		s.violation = errors.Join(s.violation, result)
	}

	points, err := List(s.t.Context(), s.store)
	s.violation = errors.Join(s.violation, err)
	for _, p := range points {
		s.violation = errors.Join(s.violation, p.Err)
		if s.isChecked[p.ID] {
			continue
		}
		s.isChecked[p.ID] = true
		s.violation = errors.Join(s.violation, s.compare(p, ""), s.compare(p, "k"))
		if p.pieces != nil {
			s.inPieces++
		}
	}
}

// compare gives the copy of a prefix room for none, some or all of the pieces.
func (s *simulation) compare(p Point, prefix string) error {
	r, err := open(s.t.Context(), s.store, p, OpenOptions{Prefix: prefix}, s.random.Int64N(8000))
	if err != nil {
		return err
	}
	defer r.Close()
	return s.compareRecords(r, p, prefix)
}

func TestEachPointRestoresCorrectlyUnderFaults(t *testing.T) {
	must(t, simulate(t, soak.Seed(t), soak.Size(8, 100), nil))
}

func TestPlantedBugsInPiecewiseBackupAreCaught(t *testing.T) {
	for name, bug := range map[string]func(*modelCut){
		"earlier partitions get no changes": func(c *modelCut) { c.before = c.keys },
		"deletes are left out": func(c *modelCut) {
			c.before = maps.Clone(c.before)
			maps.DeleteFunc(c.before, func(key, _ string) bool { return c.keys[key] == "" })
		},
		"the position is of a later cut": func(c *modelCut) {
			c.piece.(*pieceWriter).manifest.Position = fmt.Sprint(len(c.w.history) - 1)
		},
		"an unread partition counts": func(c *modelCut) { c.piece.Took(0, 0) },
	} {
		if simulate(t, 1, 20, bug) == nil {
			t.Errorf("not caught: %s", name)
		}
	}
}
