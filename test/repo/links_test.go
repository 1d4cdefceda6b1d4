package repo

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	codeBlockPattern   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	localLinkPattern   = regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]+))?\)`)
	headingPattern     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuationPattern = regexp.MustCompile(`[^\w -]`)
)

// readProse returns a page without its code blocks, whose comments would look like headings.
func readProse(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	return codeBlockPattern.ReplaceAllString(string(text), "")
}

// listAnchors returns the anchors that GitHub makes of a page's headings.
func listAnchors(t *testing.T, page string) (anchors []string) {
	t.Helper()
	for _, m := range headingPattern.FindAllStringSubmatch(readProse(t, page), -1) {
		words := punctuationPattern.ReplaceAllString(strings.ToLower(m[1]), "")
		anchors = append(anchors, strings.ReplaceAll(words, " ", "-"))
	}
	return anchors
}

func TestLinksLeadToFilesAndHeadings(t *testing.T) {
	for _, page := range listPages(t, "*.md", "docs/*.md", "docs/internals/*.md", "kmod/*.md") {
		for _, m := range localLinkPattern.FindAllStringSubmatch(readProse(t, page), -1) {
			target, anchor := page, m[2]
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which does not exist", page, m[1])
			} else if anchor != "" && !slices.Contains(listAnchors(t, target), anchor) {
				t.Errorf("%s links to %s#%s, which is no heading", page, m[1], anchor)
			}
		}
	}
}

func TestEveryPageIsInATableOfContents(t *testing.T) {
	for contents, pattern := range map[string]string{"README.md": "docs/*.md", "docs/internals/README.md": "docs/internals/*.md"} {
		contents = filepath.Join(root, contents)
		listed := []string{contents}
		for _, m := range localLinkPattern.FindAllStringSubmatch(readProse(t, contents), -1) {
			listed = append(listed, filepath.Join(filepath.Dir(contents), m[1]))
		}
		for _, page := range listPages(t, pattern) {
			if !slices.Contains(listed, page) {
				t.Errorf("%s does not link to %s", contents, page)
			}
		}
	}
}
