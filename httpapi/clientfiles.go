package httpapi

import (
	"embed"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/gorilla/mux"
)

// fileRoute serves the clients for other languages. Each is one file, which users copy into their programs:
// curl -O localhost:9876/client/dht.py. They have no secrets, so they need no token.
const fileRoute = "/client/{file}"

// clientFiles has the clients by their names. The types let browsers show dht.py as text, and run dht.js, for which
// they insist on this type.
var clientFiles = map[string]struct {
	contentType string
	text        func() []byte
}{
	"dht.py": {"text/plain; charset=utf-8", sync.OnceValue(joinPython)},
	"dht.js": {"text/javascript; charset=utf-8", sync.OnceValue(joinJavaScript)},
}

func sendClientFile(w http.ResponseWriter, r *http.Request) error {
	file, found := clientFiles[mux.Vars(r)["file"]]
	if !found {
		return notFound(w, r)
	}
	w.Header().Set("Content-Type", file.contentType)
	writeValue(w, r, file.text())
	return nil
}

//go:embed client/python/dht/_*.py client/javascript/*.js
var clientSources embed.FS

// clientModules are those of both clients, without the adapters for frameworks. They are in the order for reading, so a
// module may use a later one only inside its functions.
var clientModules = []string{
	"errors", "records", "table", "lock", "watch", "batch", "update", "nodes", "balancer", "queue", "cluster",
	"request", "transport", "network", "waiting", "lines", "arguments",
}

func clientSource(name string) string {
	text, err := clientSources.ReadFile("client/" + name)
	if err != nil {
		panic(err) // clientModules names a file that does not exist
	}
	return strings.ReplaceAll(string(text), "\r\n", "\n") // git may have converted it on Windows
}

// joinJavaScript returns the comments that open dht.js, and then all modules without the statements that link them.
func joinJavaScript() []byte {
	links := regexp.MustCompile(`(?m)^(import|export|/\*\* @import) \{[^}]*\}.*\n+`)

	file, _, _ := strings.Cut(clientSource("javascript/dht.js"), "\nexport ")
	for _, name := range clientModules {
		code := links.ReplaceAllString(clientSource("javascript/"+name+".js"), "")
		file += "\n// ---- " + name + " ----\n" + strings.TrimSpace(code) + "\n"
	}
	return []byte(file)
}

// joinPython returns the top of __init__.py, and then all modules without their imports of each other. Those of the
// standard library move to the top.
func joinPython() []byte {
	links := regexp.MustCompile(`(?m)^(if TYPE_CHECKING:| *from \.\w+ import (\([^)]*\)|.*))\n`)
	standardImport := regexp.MustCompile(`(?m)^(from \S+ )?import .*\n`)

	var imports []string
	var modules string
	for _, name := range clientModules {
		code := links.ReplaceAllString(clientSource("python/dht/_"+name+".py"), "")
		imports = append(imports, standardImport.FindAllString(code, -1)...)
		docstring, code, _ := strings.Cut(standardImport.ReplaceAllString(code, ""), `"""`+"\n")

		modules += "\n\n# ---- " + name + " ----\n"
		for line := range strings.Lines(strings.TrimPrefix(docstring, `"""`)) {
			modules += strings.TrimSpace("# "+line) + "\n"
		}
		modules += "\n" + strings.TrimSpace(code) + "\n"
	}

	top, _, _ := strings.Cut(clientSource("python/dht/__init__.py"), "\nfrom .")
	top = strings.Replace(top, "__version__", mergePythonImports(imports)+"\n__version__", 1)
	return []byte(top + modules)
}

// mergePythonImports returns one statement for each module. Sorting puts that of __future__ first, as Python requires.
func mergePythonImports(statements []string) (merged string) {
	names := make(map[string][]string) // by "from MODULE"; an "import MODULE" has none
	for _, statement := range statements {
		head, list, _ := strings.Cut(strings.TrimSpace(statement), " import ")
		names[head] = append(names[head], strings.Split(list, ", ")...)
	}

	for _, head := range slices.Sorted(maps.Keys(names)) {
		merged += head
		if strings.HasPrefix(head, "from ") {
			slices.Sort(names[head])
			merged += " import " + strings.Join(slices.Compact(names[head]), ", ")
		}
		merged += "\n"
	}
	return merged
}
