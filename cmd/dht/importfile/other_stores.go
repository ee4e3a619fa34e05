package importfile

import (
	"encoding/base64"
	"strings"
	"time"
)

// The exports of other stores have fields with our names and another meaning. They are read like any file, but the
// messages lead to the manual's recipes. Nothing here decides what is stored.

const (
	recipeAdvice = "convert it with jq, by the recipe in docs/guides/migration.md"

	consulAdvice = "if this is from Consul, its values are in base64, which no flag decodes: " + recipeAdvice
	etcdAdvice   = "if this is from etcd, its keys and values are in base64, which no flag decodes: " + recipeAdvice
)

// exportAdvice returns the advice for an object with these members if it looks like Consul's or etcd's, or else "".
func exportAdvice(names []string) string {
	has := func(name string) bool { return findName(names, name) >= 0 }
	switch {
	case has("flags") && has("key") && has("value"):
		return consulAdvice
	case has("mod_revision") && has("key"), has("kvs") && has("header"):
		return etcdAdvice
	}
	return ""
}

// reportEncodedValue warns of a row of such an export, whose value is about to be stored in base64.
func reportEncodedValue(obj object, o *Options) {
	i := findName(obj.names, "value")
	if i < 0 || obj.values[i][0] != '"' {
		return
	}
	advice := exportAdvice(obj.names)
	if advice == "" {
		return
	}

	if _, err := base64.StdEncoding.DecodeString(strings.Trim(string(obj.values[i]), `"`)); err == nil {
		o.warnf("the values are stored as the file has them; %s", advice)
	}
}

// reportUnixTime warns of a TTL that is more likely the time of expiry, as DynamoDB and memcached have it.
func reportUnixTime(row *Row, o *Options) {
	const earliest, year = 1e9 * time.Second, 365 * 24 * time.Hour // as a Unix time, that is in 2001
	if row.Err == nil && row.Op.TTL >= earliest {
		o.warnf("line %d has a TTL of %d years: if the number is a Unix time, %s", row.Line, row.Op.TTL/year, recipeAdvice)
	}
}
