package harness

import (
	"os"
	"path"
	"regexp"
	"slices"
)

// MarkdownPage is a Markdown file of the repository.
type MarkdownPage struct {
	Prose  string // without the code blocks
	Blocks []CodeBlock
}

// CodeBlock is a fenced code block in a Markdown file.
type CodeBlock struct{ Language, Text string }

var fencedBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```\n")

// ReadPage reads a page by its path in the repository.
func ReadPage(t T, name string) MarkdownPage {
	t.Helper()
	text, err := os.ReadFile(Path(t, name))
	Must(t, err)
	p := MarkdownPage{Prose: fencedBlock.ReplaceAllString(string(text), "")}
	for _, block := range fencedBlock.FindAllStringSubmatch(string(text), -1) {
		p.Blocks = append(p.Blocks, CodeBlock{block[1], block[2]})
	}
	return p
}

// MarkdownFiles returns the paths of all Markdown files in the repository.
func MarkdownFiles(t T) []string {
	t.Helper()
	return slices.DeleteFunc(RepositoryFiles(t), func(name string) bool { return path.Ext(name) != ".md" })
}
