package cli

import "strings"

// closestName returns the entry of names that typed misspells or abbreviates, or "" if none is close. Short words may
// differ by only one edit, because two edits can produce an unrelated word, such as --all from --ttl.
func closestName(typed string, names []string) string {
	const maxShortWord = 5
	typed = strings.ToLower(typed)
	maxMistakes := 2
	if len(typed) <= maxShortWord {
		maxMistakes = min(1, len(typed)-1)
	}

	for mistakes := 0; mistakes <= maxMistakes; mistakes++ {
		for _, name := range names {
			if strings.HasPrefix(name, typed) || isWithinEdits(typed, name, mistakes) {
				return name
			}
		}
	}
	return ""
}

// isWithinEdits reports whether at most the given number of edits turn a into b. As in the Damerau-Levenshtein
// distance, an edit inserts, deletes or replaces a letter, or swaps two adjacent letters.
func isWithinEdits(a, b string, edits int) bool {
	switch {
	case a == "" || b == "":
		return len(a)+len(b) <= edits
	case a[0] == b[0]:
		return isWithinEdits(a[1:], b[1:], edits)
	case edits == 0:
		return false
	}

	isSwap := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	if isSwap && isWithinEdits(a[2:], b[2:], edits-1) {
		return true
	}
	return isWithinEdits(a, b[1:], edits-1) || isWithinEdits(a[1:], b, edits-1) || isWithinEdits(a[1:], b[1:], edits-1)
}
