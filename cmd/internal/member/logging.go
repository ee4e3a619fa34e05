package member

import (
	"context"
	"log/slog"
	"strings"

	"pipelinedht/partition"
)

// nameHandler is a slog.Handler that replaces the ids of peers by their names, because operators know no ids.
type nameHandler struct {
	slog.Handler
	member *Member
}

func (n nameHandler) Handle(ctx context.Context, r slog.Record) error {
	m := n.member.agreedMap()
	if m == nil {
		return n.Handler.Handle(ctx, r)
	}
	var names []string // id, name, ...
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

// logEvents logs what has happened to the other peers between two versions of the map. None of it is a fault
// of this node. What a cluster cannot cope with has log lines of its own.
func (mb *Member) logEvents(after, until partition.Version) {
	for _, e := range mb.Raft.History() {
		if e.Version > after && e.Version <= until && e.ID != mb.Record.Node {
			mb.Log.Info(e.Name+" "+e.What, "address", e.Address)
		}
	}
}
