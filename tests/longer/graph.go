package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"strings"
)

// symbol is what an identifier refers to.
type symbol struct {
	name string
	// declared is token.NoPos for imported names and interface methods. Such a symbol matches every declaration
	// of that name, which errs on the side of selecting a test.
	declared token.Pos
}

// graph maps each symbol to the top-level declarations that use it.
type graph struct {
	users map[symbol][]symbol
	tests []symbol
}

// add adds the files of a package.
func (g *graph) add(fset *token.FileSet, files []*ast.File) {
	// Without an importer the check is fast. It reports errors, but still resolves the package's own names.
	info := &types.Info{Defs: make(map[*ast.Ident]types.Object), Uses: make(map[*ast.Ident]types.Object)}
	_, _ = (&types.Config{Error: func(error) {}}).Check("", fset, files, info)
	for _, file := range files {
		ast.Inspect(file, func(node ast.Node) bool {
			switch decl := node.(type) {
			case *ast.FuncDecl:
				g.addUses(decl.Name, decl, info)
			case *ast.ValueSpec:
				for _, name := range decl.Names {
					g.addUses(name, decl, info)
				}
			default:
				return true
			}
			return false
		})
	}
}

// addUses adds an edge from each symbol that decl uses to decl.
func (g *graph) addUses(name *ast.Ident, decl ast.Node, info *types.Info) {
	user := symbol{name.Name, name.Pos()}
	if strings.HasPrefix(user.name, "Test") {
		g.tests = append(g.tests, user)
	}
	for node := range ast.Preorder(decl) {
		var used symbol
		switch node := node.(type) {
		case *ast.SelectorExpr:
			used.name = types.ExprString(node) // such as testing.Short
		case *ast.Ident:
			used.name = node.Name
			if object := info.ObjectOf(node); object != nil && !isAbstract(object) {
				used.declared = object.Pos()
			}
		default:
			continue
		}
		g.users[used] = append(g.users[used], user)
	}
}

// isAbstract reports whether an object is a method of an interface.
func isAbstract(object types.Object) bool {
	f, ok := object.(*types.Func)
	return ok && f.Signature().Recv() != nil && types.IsInterface(f.Signature().Recv().Type())
}

// reach returns the declarations that use a symbol, directly or transitively.
func (g *graph) reach(from symbol) map[symbol]bool {
	reached := make(map[symbol]bool)
	for queue := []symbol{from}; len(queue) > 0; queue = queue[1:] {
		for _, user := range g.users[queue[0]] {
			if !reached[user] {
				reached[user] = true
				queue = append(queue, user, symbol{name: user.name})
			}
		}
	}
	return reached
}
