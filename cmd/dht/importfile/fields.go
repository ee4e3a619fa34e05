package importfile

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"pipelinedht/cmd/internal/english"
)

// This file contains the field lookup and key validation that JSON objects and CSV rows share.

const jsonType = "application/json"

// findName returns the index of name, or -1. Without an exact match, it accepts a unique case-insensitive match.
func findName(names []string, name string) int {
	exact := slices.Index(names, name)
	if exact >= 0 {
		return exact
	}
	matches := func(other string) bool { return strings.EqualFold(other, name) }
	i := slices.IndexFunc(names, matches)
	if slices.ContainsFunc(names[i+1:], matches) {
		return -1
	}
	return i
}

// listNames formats names as a quoted list for a message.
func listNames(names []string) string {
	if len(names) == 0 {
		return "no fields"
	}
	return english.List(names, func(name string) string { return fmt.Sprintf("%.40q", name) })
}

func isID(name string) bool { return strings.EqualFold(name, "id") || name == "_id" }

// keyAdvice suggests the flags for importing rows with these fields, including --ttl-field if a field looks like a TTL.
func keyAdvice(names []string) string {
	if advice := exportAdvice(names); advice != "" {
		return advice + "; otherwise, " + flagAdvice(names)
	}
	return flagAdvice(names)
}

func flagAdvice(names []string) string {
	var ttlFlag string
	if i := slices.IndexFunc(names, ttlName.MatchString); i >= 0 {
		ttlFlag = " --ttl-field " + names[i]
	}
	if findName(names, "key") >= 0 && findName(names, "value") >= 0 {
		return fmt.Sprintf("to store the values and leave out the other fields, add --key key --value value%s; "+
			"to store whole rows, add --key key%[1]s", ttlFlag)
	}

	advice := "name the field that has the key with --key FIELD" + ttlFlag
	id := slices.IndexFunc(names, isID)
	if id >= 0 {
		advice += ", such as --key " + names[id] + ttlFlag
	}
	return advice
}

// roundedNumber matches the scientific notation in which spreadsheets and jq write an ID that is too long for a float.
var roundedNumber = regexp.MustCompile(`^-?\d([.,]\d+)?[eE]\+\d+$`)

// checkKey rejects a key that is empty or that a spreadsheet has mangled. A rounded ID would give several rows the same
// key.
func checkKey(field, key string, o *Options) error {
	switch {
	case key == "":
		return fmt.Errorf("the key field %.80q is empty, so the row has no key", field)
	case o.Verbatim:
	case strings.Contains(key, "+") && roundedNumber.MatchString(key):
		return fmt.Errorf("the key field %.80q is %.80s, a number that has lost its last digits: export the field as text, "+
			"or add --verbatim to use this key unchanged", field, key)
	case strings.HasPrefix(key, `="`) && strings.HasSuffix(key, `"`): // exports write ="007" so that Excel keeps leading zeros
		return fmt.Errorf("the key field %.80q is the formula %.80q: export the field as plain text, "+
			"or add --verbatim to use this key unchanged", field, key)
	}
	return nil
}
