package structure_test

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

var (
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor     = regexp.MustCompile(`[^\pL\pN _-]`)
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	manualLocation  = regexp.MustCompile(`\b(docs/[\w/-]+(\.[a-z]+)?|[A-Z]+\.md)(#[\w-]+)?`)
)

// anchors returns the anchors that GitHub generates for the page's headings.
func anchors(p harness.MarkdownPage) []string {
	var all []string
	for _, title := range markdownHeading.FindAllStringSubmatch(p.Prose, -1) {
		all = append(all, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(title[1]), ""), " ", "-"))
	}
	return all
}

// checkLink returns an error unless the file exists and has the anchor. An empty anchor is the whole file.
func checkLink(t *testing.T, file, anchor string) error {
	t.Helper()
	if _, err := os.Stat(path.Join(moduleRoot, file)); err != nil {
		return err
	}
	if anchor != "" && !slices.Contains(anchors(harness.ReadPage(t, file)), anchor) {
		return fmt.Errorf("%s has no heading for #%s", file, anchor)
	}
	return nil
}

func TestLinksBetweenPagesResolve(t *testing.T) {
	t.Parallel()
	inReadme := map[string]bool{"README.md": true}
	for _, name := range harness.MarkdownFiles(t) {
		for _, link := range markdownLink.FindAllStringSubmatch(harness.ReadPage(t, name).Prose, -1) {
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
	for _, name := range harness.MarkdownFiles(t) {
		if !inReadme[name] {
			t.Errorf("README.md does not link to %s", name)
		}
	}
}

// Messages, help texts, deployment files and comments name pages by their path in the repository.
func TestLinksFromSourcesToManualResolve(t *testing.T) {
	t.Parallel()
	found := 0
	for _, name := range harness.RepositoryFiles(t) {
		text, err := os.ReadFile(path.Join(moduleRoot, name))
		harness.Must(t, err)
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

// TestManualExamplesRun selects code blocks by language, so it would silently skip a block without one.
func TestCodeBlocksNameTheirLanguage(t *testing.T) {
	t.Parallel()
	for _, name := range harness.MarkdownFiles(t) {
		for _, block := range harness.ReadPage(t, name).Blocks {
			if block.Language == "" {
				t.Errorf("%s: this block has no language:\n%s", name, block.Text)
			}
		}
	}
}
