package main

import (
	"go/types"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// source is a small module. The tests change it by replacing text.
var source = map[string]string{
	"go.mod": "module pipelinedht\ngo 1.27",
	"partition/p.go": `package partition
		// import
		const ZoneLevel = 3
		type Op struct{ Key string }; func (Op) Size() int { return 0 }
		func Of(Op) int { return 0 }`,
	"partition/below/b.go": `package below
		type Operation struct{ Key string }; func (Operation) Size() int { return 1 }`,
	"httpapi/h.go": `package httpapi
		import "pipelinedht/partition"
		type Table interface{ Write(partition.Op) }`,
}

func loadChanged(t *testing.T, replacements ...string) map[string]*types.Package {
	t.Helper()
	dir := t.TempDir()
	for name, text := range source {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(strings.NewReplacer(replacements...).Replace(text)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	loaded, err := load(dir, "./partition", "./httpapi")
	if err != nil {
		t.Fatal(err)
	}
	return loaded
}

func TestOnlyIncompatibleChangesAreReported(t *testing.T) {
	move := func(more ...string) []string {
		return append(more, "// import", `import "pipelinedht/partition/below"`,
			"type Op struct{ Key string }; func (Op) Size() int { return 0 }", "type Op = below.Operation")
	}
	before := loadChanged(t)
	for _, c := range []struct {
		name   string
		change []string
		want   string // prefix of the single expected line; "": none
	}{
		{"a new field", []string{"Op struct{", "Op struct{ Value string;"}, ""},
		{"a move behind an alias", move(), ""},
		{"another value", []string{"= 3", "= 4"}, "partition: ZoneLevel: value changed"},
		{"a renamed constant", []string{"ZoneLevel", "Zones"}, "partition: ZoneLevel: removed"},
		{"a new parameter", []string{"Of(Op)", "Of(Op, int)"}, "partition: Of: changed"},
		{"a new method of an interface", []string{"interface{", "interface{ Read();"}, "httpapi: Table.Read: added"},
		{"a move that loses a field", move("Operation struct{ Key", "Operation struct{ Name"), "partition: Op.Key: removed"},
		{"a move that loses a method", move("(Operation) Size", "(Operation) Len"), "partition: Op.Size: removed"},
	} {
		found := incompatibleChanges(before, loadChanged(t, c.change...))
		if got := strings.Join(found, "\n"); len(found) > 1 || !strings.HasPrefix(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", c.name, found, c.want)
		}
	}
}

func TestMovingAliasedTypeAgainIsCompatible(t *testing.T) {
	behindAlias := func(name string, more ...string) map[string]*types.Package {
		return loadChanged(t, append(more, "// import", `import "pipelinedht/partition/below"`, "Operation", name,
			"type Op struct{ Key string }; func (Op) Size() int { return 0 }", "type Op = below."+name)...)
	}
	for want, change := range map[string][]string{
		"":                 nil,
		"Op.Key: removed":  {"Operation struct{ Key", "Moved struct{ Name"},
		"Op.Size: removed": {"(Operation) Size", "(Moved) Len"},
	} {
		got := strings.Join(incompatibleChanges(behindAlias("Operation"), behindAlias("Moved", change...)), "\n")
		if !strings.HasSuffix(got, want) || (want == "" && got != "") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
