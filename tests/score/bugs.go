// Package score resolves the names of planted bugs that make score accepts in BUGS.
package score

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"slices"
	"strconv"
	"strings"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/harness"
)

const rulesFile = "partition/failpoint/rules.go"

// groups names each const block of rulesFile, which it identifies by one of the block's failpoints.
var groups = map[string]failpoint.Rule{
	"replication":  failpoint.SkipFsync,
	"transactions": failpoint.IgnoreLocks,
	"expiry":       failpoint.ExpireRenewed,
	"listings":     failpoint.ListLocked,
	"deletes":      failpoint.IgnoreFences,
	"changefeeds":  failpoint.ShareStale,
	"backups":      failpoint.SkipJournal,
	"nodes":        failpoint.WakeNobody,
	"client":       failpoint.CutAttempts,
}

// readBlocks returns the failpoints of each parenthesized const block. It parses the source, so that new
// failpoints are scored automatically.
func readBlocks(t harness.T) (blocks [][]failpoint.Rule) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), harness.Path(t, rulesFile), nil, parser.SkipObjectResolution)
	harness.Must(t, err)

	for _, declaration := range file.Decls {
		block, ok := declaration.(*ast.GenDecl)
		if !ok || block.Tok != token.CONST || !block.Lparen.IsValid() {
			continue
		}

		var rules []failpoint.Rule
		for node := range ast.Preorder(block) {
			if literal, ok := node.(*ast.BasicLit); ok {
				name, err := strconv.Unquote(literal.Value)
				harness.Must(t, err)
				rules = append(rules, failpoint.Rule(name))
			}
		}
		blocks = append(blocks, rules)
	}
	return blocks
}

// Bugs resolves a comma-separated list of failpoints and groups. An empty list selects all failpoints.
func Bugs(t harness.T, list string) ([]failpoint.Rule, error) {
	t.Helper()
	blocks := readBlocks(t)
	if list == "" {
		return slices.Concat(blocks...), nil
	}

	var bugs []failpoint.Rule
	for name := range strings.SplitSeq(list, ",") {
		name = strings.TrimSpace(name)
		isGroup := func(block []failpoint.Rule) bool { return slices.Contains(block, groups[name]) }
		if i := slices.IndexFunc(blocks, isGroup); i >= 0 {
			bugs = append(bugs, blocks[i]...)
		} else if slices.Contains(slices.Concat(blocks...), failpoint.Rule(name)) {
			bugs = append(bugs, failpoint.Rule(name))
		} else {
			groups := strings.Join(slices.Sorted(maps.Keys(groups)), ", ")
			return nil, fmt.Errorf("unknown bug %q: use a failpoint from %s, or one of the groups %s", name, rulesFile, groups)
		}
	}
	return bugs, nil
}
