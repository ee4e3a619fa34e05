package importfile

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/httpapi"
)

// This file has what JSON objects and the rows of a table share: finding a field, and making a key or a TTL of it.

const jsonType = "application/json"

// findName returns the index of name, or -1. Letter case matters only if several names differ by it alone.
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

// listNames returns names for a message.
func listNames(names []string) string {
	if len(names) == 0 {
		return "no fields"
	}
	return english.List(names, func(name string) string { return fmt.Sprintf("%.40q", name) })
}

func isID(name string) bool { return strings.EqualFold(name, "id") || name == "_id" }

// keyAdvice says how to import rows with these fields. Whoever follows it loses no TTL.
func keyAdvice(names []string) string {
	if advice := exportAdvice(names); advice != "" {
		return advice + "; otherwise, " + flagAdvice(names)
	}
	return flagAdvice(names)
}

func flagAdvice(names []string) string {
	var ttlFlag string
	if findName(names, "ttl") >= 0 {
		ttlFlag = " --ttl-field ttl"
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

// reportUnusedTTL warns if one of the fields that are not stored may be meant as the TTL.
func reportUnusedTTL(unused []string, o *Options) {
	if o.TTL == "" && findName(unused, "ttl") >= 0 {
		o.warnf(`the field "ttl" is left out, so the values never expire: if they should, add --ttl-field ttl`)
	}
}

// parseTTL parses seconds or a duration. It rounds up to whole seconds, which is what a record can say.
func parseTTL(text string, o *Options) (time.Duration, error) {
	seconds, err := strconv.ParseFloat(text, 64)
	if text == "" || (err == nil && seconds == 0) {
		return 0, nil
	}

	ttl, err := httpapi.ParseTTL(text)
	if err != nil {
		return 0, fmt.Errorf("invalid ttl %.80s: %w", text, err)
	}

	rounded := (ttl + time.Second - 1).Truncate(time.Second)
	if rounded != ttl {
		o.change(unitTTL)
	}
	return rounded, nil
}

// roundedNumber is how spreadsheets and jq write an ID that is too long for a float.
var roundedNumber = regexp.MustCompile(`^-?\d([.,]\d+)?[eE]\+\d+$`)

// checkKey rejects the content of a key field if it would merge rows, or is not the key that was meant.
func checkKey(field, key string, o *Options) error {
	switch {
	case key == "":
		return fmt.Errorf("%.80q is empty, so the row has no key", field)
	case o.Verbatim:
	case strings.Contains(key, "+") && roundedNumber.MatchString(key):
		return fmt.Errorf("%.80q is %.80s, a number that has lost its last digits: export the field as text, or if this is the key, add --verbatim", field, key)
	case strings.HasPrefix(key, `="`) && strings.HasSuffix(key, `"`): // how exports keep Excel from dropping leading zeros
		return fmt.Errorf("%.80q is the formula %.80q: export the field as plain text, or if this is the key, add --verbatim", field, key)
	}
	return nil
}
