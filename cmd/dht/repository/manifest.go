package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/objstore"
)

const (
	// Manifest format versions. A manifest uses piecesFormat only if its chain has pieces, or its index has reached
	// maxFirstFormatIndex. Older releases would overlook pieces and higher indexes, so they must reject these
	// manifests.
	firstFormat         = 1
	piecesFormat        = 2
	maxFirstFormatIndex = 9999
	// maxManifestBytes limits a manifest's size. It leaves ample space for Position, even with the maximum number of
	// partitions.
	maxManifestBytes = 8 << 20
)

// manifest describes a restore point, or a piece (one part of a large full backup). It is stored as a line of JSON,
// followed by the line {"sha256":"…of the first line"}.
type manifest struct {
	Format     int    `json:"format"`
	ID         string `json:"id"`
	Parent     string `json:"parent,omitempty"` // the ID of the point or piece that this one builds on
	Cluster    string `json:"cluster"`
	Prefix     []byte `json:"prefix64,omitempty"`
	Partitions int    `json:"partitions"`
	Data       digest `json:"data"`
	// EarlierSize is the total size of the chain's earlier points, so that a listing can detect a truncated object.
	EarlierSize int64 `json:"earlier_size"`
	// Position is the token from which the nodes compute the next increment.
	Position string `json:"position,omitempty"`
	// PiecesSize is the total size of the chain's pieces, which EarlierSize excludes. It also detects truncation.
	PiecesSize int64 `json:"pieces_size,omitempty"`
	// Labels lists the cluster labels of this and all earlier points, to detect backups from a drill (label.go).
	Labels []string `json:"labels,omitempty"`
	// Fill is the progress of the full backup if this manifest describes a piece, and otherwise nil.
	Fill *fillState `json:"fill,omitempty"`
}

// fillState records a full backup's progress, up to and including one piece.
type fillState struct {
	Has        partitionSet `json:"partitions64"`
	Keys       int          `json:"keys"`                  // total keys in these partitions when each was first read
	IsForced   bool         `json:"forced,omitempty"`      // the backup was started with AddOptions.Full
	WhyFull    string       `json:"why_full,omitempty"`    // why an increment on the latest point was impossible
	RolledBack bool         `json:"rolled_back,omitempty"` // the cluster had been rolled back to before the latest point
}

func (m *manifest) isPiece() bool { return m.Fill != nil }

func (m *manifest) completesPieces() bool { return m.isPiece() && m.Fill.Has.len() == m.Partitions }

// followsPieces reports whether m describes a full point that was written in pieces.
func (m *manifest) followsPieces() bool {
	return !m.isPiece() && strings.Contains(m.Parent, piecesFolder)
}

// isWholeFile reports whether the point's data object is a self-contained full backup.
func (m *manifest) isWholeFile() bool { return m.Parent == "" && !m.isPiece() }

func (m *manifest) encode() ([]byte, error) {
	line, err := json.Marshal(m)
	return withChecksum(line), err
}

func withChecksum(line []byte) []byte {
	text := fmt.Appendf(nil, "%s\n", line)
	return fmt.Appendf(text, "{\"sha256\":\"%x\"}\n", sha256.Sum256(text))
}

func readManifest(ctx context.Context, store objstore.Store, p Point) (*manifest, error) {
	name := p.ID + manifestExt
	text, err := readObject(ctx, store, name, maxManifestBytes)
	if err != nil {
		return nil, err
	}

	line, _, _ := bytes.Cut(text, []byte("\n"))
	if !bytes.Equal(text, withChecksum(line)) {
		return nil, damaged(name, "its checksum is wrong")
	}

	m := new(manifest)
	err = json.Unmarshal(line, m)
	if m.Format > piecesFormat {
		return nil, fmt.Errorf("%s has format %d, and this release reads up to %d: use a newer release", name, m.Format, piecesFormat)
	}
	if err != nil || !m.describes(p) {
		return nil, damaged(name, "it is not the manifest of this restore point")
	}
	return m, nil
}

// describes reports whether m is consistent with the object name of p. The check guarantees that following Parent links
// stays within the chain and terminates.
func (m *manifest) describes(p Point) bool {
	if m.ID != p.ID || m.isPiece() != p.isPiece {
		return false
	}
	if m.isPiece() && len(m.Fill.Has) != setBytes(m.Partitions) {
		return false
	}
	if m.Parent == "" {
		return p.index == 0
	}

	parent, _, ok := parseName(m.Parent + manifestExt)
	if !ok || parent.chain != p.chain {
		return false
	}
	if p.Full {
		return parent.isPiece
	}
	return parent.isPiece == p.isPiece && parent.index == p.index-1
}

// manifests is the result of reading several manifests, by ID.
type manifests map[string]*manifestResult

type manifestResult struct {
	manifest *manifest
	damage   error
}

// readManifests reads the points' manifests, without their Position. Missing and corrupt manifests are recorded in the
// result instead of failing the call.
func readManifests(ctx context.Context, store objstore.Store, points []Point) (manifests, error) {
	all := make(manifests)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxRequests)

	for _, p := range points {
		result := new(manifestResult)
		all[p.ID] = result
		group.Go(func() error {
			m, err := readManifest(ctx, store, p)
			if isCorruption(err) {
				result.damage = err
				return nil
			}
			if err == nil {
				m.Position = "" // Position is large, and only a writer needs it
				result.manifest = m
			}
			return err
		})
	}
	return all, group.Wait()
}

func (all manifests) get(id string) (*manifest, error) {
	result := all[id]
	if result == nil {
		return nil, missing(id + manifestExt)
	}
	return result.manifest, result.damage
}

// parent returns the manifest that m builds on, or nil at the start of a chain.
func (all manifests) parent(m *manifest) (*manifest, error) {
	if m.Parent == "" {
		return nil, nil
	}
	parent, err := all.get(m.Parent)
	if err != nil {
		return nil, err
	}

	if parent.Cluster != m.Cluster || parent.Partitions != m.Partitions || !bytes.Equal(parent.Prefix, m.Prefix) {
		return nil, damaged(m.ID+manifestExt, "its cluster, partition count or prefix differs from the previous restore point's")
	}
	if m.followsPieces() && !parent.completesPieces() {
		return nil, lacksPartitions(m)
	}
	return parent, nil
}

func lacksPartitions(m *manifest) error {
	return damaged(m.ID+manifestExt, "its pieces do not cover all partitions")
}
