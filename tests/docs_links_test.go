package tests

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// markdownPage is a Markdown file of the repository.
type markdownPage struct {
	prose  string // without the code blocks
	blocks []codeBlock
}

type codeBlock struct{ language, text string }

var fencedBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```\n")

func readPage(t *testing.T, name string) markdownPage {
	t.Helper()
	text, err := os.ReadFile(path.Join(moduleRoot, name))
	must(t, err)
	p := markdownPage{prose: fencedBlock.ReplaceAllString(string(text), "")}
	for _, block := range fencedBlock.FindAllStringSubmatch(string(text), -1) {
		p.blocks = append(p.blocks, codeBlock{block[1], block[2]})
	}
	return p
}

var (
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor     = regexp.MustCompile(`[^\pL\pN _-]`)
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	manualLocation  = regexp.MustCompile(`\b(docs/[\w/-]+(\.[a-z]+)?|[A-Z]+\.md)(#[\w-]+)?`)
)

// anchors returns the anchors that GitHub makes of the page's headings.
func (p markdownPage) anchors() []string {
	var all []string
	for _, title := range markdownHeading.FindAllStringSubmatch(p.prose, -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title[1]), ""), " ", "-"))
	}
	return all
}

// repositoryFiles returns the paths of all files, without git's and without what make builds.
func repositoryFiles(t *testing.T) []string {
	t.Helper()
	var names []string
	must(t, fs.WalkDir(os.DirFS(moduleRoot), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "dist"}, name):
			return fs.SkipDir
		case entry.Type().IsRegular():
			names = append(names, name)
		}
		return nil
	}))
	return names
}

func markdownFiles(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(repositoryFiles(t), func(name string) bool { return path.Ext(name) != ".md" })
}

// checkLink returns an error unless the file exists and has the anchor. An empty anchor is the whole file.
func checkLink(t *testing.T, file, anchor string) error {
	t.Helper()
	if _, err := os.Stat(path.Join(moduleRoot, file)); err != nil {
		return err
	}
	if anchor != "" && !slices.Contains(readPage(t, file).anchors(), anchor) {
		return fmt.Errorf("%s has no heading for #%s", file, anchor)
	}
	return nil
}

func TestLinksBetweenPagesResolve(t *testing.T) {
	t.Parallel()
	inReadme := map[string]bool{"README.md": true}
	for _, name := range markdownFiles(t) {
		for _, link := range markdownLink.FindAllStringSubmatch(readPage(t, name).prose, -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(link[1], "#")
			if file == "" {
				file = path.Base(name)
			}
			file = path.Join(path.Dir(name), file)
			if err := checkLink(t, file, anchor); err != nil {
				t.Errorf("%s links to %s: %v", name, link[1], err)
			}
			inReadme[file] = inReadme[file] || name == "README.md"
		}
	}
	for _, name := range markdownFiles(t) {
		if !inReadme[name] {
			t.Errorf("README.md does not link to %s", name)
		}
	}
}

// Messages, help texts, deployment files and comments name pages by their path in the repository.
func TestLinksFromSourcesToManualResolve(t *testing.T) {
	t.Parallel()
	found := 0
	for _, name := range repositoryFiles(t) {
		text, err := os.ReadFile(path.Join(moduleRoot, name))
		must(t, err)
		if slices.Contains(text, 0) {
			continue // binary
		}
		for _, location := range manualLocation.FindAllString(string(text), -1) {
			found++
			file, anchor, _ := strings.Cut(location, "#")
			if err := checkLink(t, file, anchor); err != nil {
				t.Errorf("%s names %s: %v", name, location, err)
			}
		}
	}
	if found == 0 {
		t.Error("no file names a page of the manual")
	}
}

// The language decides whether TestManualExamplesRun runs a block.
func TestCodeBlocksNameTheirLanguage(t *testing.T) {
	t.Parallel()
	for _, name := range markdownFiles(t) {
		for _, block := range readPage(t, name).blocks {
			if block.language == "" {
				t.Errorf("%s: this block has no language:\n%s", name, block.text)
			}
		}
	}
}
