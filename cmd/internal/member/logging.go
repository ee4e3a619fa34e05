package member

import (
	"context"
	"log/slog"
	"strings"

	"pipelinedht/partition"
)

// nameHandler is a slog.Handler that replaces node IDs by names, because operators do not know the IDs.
type nameHandler struct {
	slog.Handler
	member *Member
}

func (n nameHandler) Handle(ctx context.Context, r slog.Record) error {
	m := n.member.agreedMap()
	if m == nil {
		return n.Handler.Handle(ctx, r)
	}

	var names []string // pairs of ID and name
	for _, p := range m.Peers {
		names = append(names, p.ID.String(), p.Name)
	}
	replacer := strings.NewReplacer(names...)

	named := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	r.Attrs(func(a slog.Attr) bool {
		if kind := a.Value.Kind(); kind == slog.KindString || kind == slog.KindAny {
			a.Value = slog.StringValue(replacer.Replace(a.Value.String()))
		}
		named.AddAttrs(a)
		return true
	})
	return n.Handler.Handle(ctx, named)
}

func (n nameHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return nameHandler{n.Handler.WithAttrs(attrs), n.member}
}

// logEvents logs the events of other peers between two ring versions. The level is info, because none is a failure of
// this node. Failures that the cluster cannot tolerate are logged elsewhere.
func (mb *Member) logEvents(after, until partition.RingVersion) {
	for _, e := range mb.Raft.History() {
		if e.Version > after && e.Version <= until && e.ID != mb.Record.Node {
			mb.Log.Info(e.Name+" "+e.What, "address", e.Address)
		}
	}
}
