package main

import (
	"go/ast"
	"slices"
)

// graph maps each top-level name of a package to the identifiers in its declaration.
//
// A method counts as part of its receiver's type. Code can call the method only on a value of that type, so some
// declaration that the code depends on names the type, even if the call goes through an interface.
type graph map[string][]string

// addFile adds a file's declarations. A declaration refers to soakTags if it uses one of imports. All declarations do so if
// the file needs the tags, or if an import has no name by which to recognize its uses.
func (g graph) addFile(file *ast.File, imports []string, needsTags bool) {
	affectsAll := needsTags || slices.Contains(imports, ".") || slices.Contains(imports, "_")
	add := func(name string, declaration ast.Node) {
		used := identifiers(declaration)
		if affectsAll || slices.ContainsFunc(imports, func(name string) bool { return slices.Contains(used, name) }) {
			used = append(used, soakTags)
		}
		g[name] = append(g[name], used...)
	}

	for _, declaration := range file.Decls {
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			if d.Recv != nil {
				add(identifiers(d.Recv.List[0].Type)[0], d)
			} else {
				add(d.Name.Name, d)
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				switch s := spec.(type) {
				case *ast.TypeSpec:
					add(s.Name.Name, s)
				case *ast.ValueSpec:
					for _, name := range s.Names {
						add(name.Name, valueSource(d, s))
					}
				}
			}
		}
	}
}

// valueSource returns the code that determines a value. A constant without an expression repeats an earlier one of its
// block.
func valueSource(block *ast.GenDecl, spec *ast.ValueSpec) ast.Node {
	if spec.Type == nil && spec.Values == nil {
		return block
	}
	return spec
}

func identifiers(root ast.Node) (names []string) {
	for node := range ast.Preorder(root) {
		if identifier, ok := node.(*ast.Ident); ok {
			names = append(names, identifier.Name)
		}
	}
	return names
}

// dependents returns the names that refer to target, directly or indirectly.
func (g graph) dependents(target string) map[string]bool {
	users := make(map[string][]string)
	for name, used := range g {
		for _, other := range used {
			users[other] = append(users[other], name)
		}
	}

	found := make(map[string]bool)
	for queue := []string{target}; len(queue) > 0; queue = queue[1:] {
		for _, user := range users[queue[0]] {
			if !found[user] {
				found[user] = true
				queue = append(queue, user)
			}
		}
	}
	return found
}
