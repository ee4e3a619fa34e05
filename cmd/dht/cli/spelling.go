package cli

import "strings"

// closestName returns the name that a mistyped or abbreviated one stands for, or "" if none is close. A short word may
// have only one mistake: two turn it into another word, such as --ttl into --all.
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

// isWithinEdits reports whether that many edits turn a into b. An edit adds, drops or replaces a letter, or swaps two
// neighbours, as in the Damerau-Levenshtein distance.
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
