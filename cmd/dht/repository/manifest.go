package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/objstore"
)

const (
	manifestFormat = 1
	// maxManifestBytes is far above the position of a cluster with the most partitions.
	maxManifestBytes = 8 << 20
)

// manifest describes a point. It is stored as a line of JSON, followed by the line {"sha256":"…of the first line"}.
type manifest struct {
	Format     int    `json:"format"`
	ID         string `json:"id"`
	Parent     string `json:"parent,omitempty"` // the ID of the point that an increment builds on
	Cluster    string `json:"cluster"`
	Prefix     []byte `json:"prefix64,omitempty"`
	Partitions int    `json:"partitions"`
	Data       digest `json:"data"`
	// EarlierSize is the size of all earlier objects of the chain. With it, a listing shows that one has been truncated.
	EarlierSize int64 `json:"earlier_size"`
	// Position is where the next increment starts. Only the nodes understand it.
	Position string `json:"position,omitempty"`
}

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
	if m.Format > manifestFormat {
		return nil, fmt.Errorf("%s has format %d, and this release reads up to %d: use a newer release", name, m.Format, manifestFormat)
	}
	if err != nil || !m.describes(p) {
		return nil, damaged(name, "it is not a manifest of this point")
	}
	return m, nil
}

// describes reports whether m fits its name. So following parents never leaves the chain, and always ends.
func (m *manifest) describes(p Point) bool {
	if m.ID != p.ID {
		return false
	}
	if p.Full {
		return m.Parent == ""
	}
	parent, _, ok := parseName(m.Parent + manifestExt)
	return ok && parent.chain == p.chain && parent.index == p.index-1
}

// manifests is the result of reading several manifests, by ID.
type manifests map[string]*manifestResult

type manifestResult struct {
	manifest *manifest
	damage   error
}

// readManifests reads the manifests of points, without their positions. Damage is no error here.
func readManifests(ctx context.Context, store objstore.Store, points []Point) (manifests, error) {
	all := make(manifests)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxRequests)
	for _, p := range points {
		result := new(manifestResult)
		all[p.ID] = result
		group.Go(func() error {
			m, err := readManifest(ctx, store, p)
			if isDamage(err) {
				result.damage = err
				return nil
			}
			if err == nil {
				m.Position = "" // most of its memory, and only a writer needs it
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

// parent returns the manifest that m builds on, or nil for a full point.
func (all manifests) parent(m *manifest) (*manifest, error) {
	if m.Parent == "" {
		return nil, nil
	}
	parent, err := all.get(m.Parent)
	if err != nil {
		return nil, err
	}
	if parent.Cluster != m.Cluster || parent.Partitions != m.Partitions || !bytes.Equal(parent.Prefix, m.Prefix) {
		return nil, damaged(m.ID+manifestExt, "it is of other keys than the point before it")
	}
	return parent, nil
}
