package importfile

import "testing"

func TestExpiryFieldsOfOtherStoresGetAdvice(t *testing.T) {
	row := func(member string) string { return `[{"key":"k","value":"v",` + member + `}]` }
	values := Options{Key: "key", Value: "value"}
	withTTL := Options{Key: "key", Value: "value", TTL: "ttl"}
	check(t, map[string]example{
		"the advice":     {row(`"expiration_ttl":600`), Options{}, "…--value value --ttl-field expiration_ttl;…"},
		"seconds":        {row(`"expiration_ttl":600`), values, "note: …add --ttl-field expiration_ttl\nk=v"},
		"a time":         {row(`"expiresAt":1800000000`), values, "note: …expiresAt…Unix time…\nk=v"},
		"milliseconds":   {"key,value,pttl\nk,v,5000\n", values, "note: …pttl…the remaining seconds…\nk=v"},
		"a later row":    {row(`"n":1},{"key":"l","value":"v","ttl":5`), values, "k=v\nnote: …--ttl-field ttl\nl=v"},
		"another word":   {row(`"settled":1,"BOTTLES":2`), values, "k=v"},
		"no expiry":      {row(`"ttl":-1`), withTTL, "note: …as in Redis…\nk=v"},
		"a missing key":  {row(`"ttl":-2`), withTTL, "failed: …invalid ttl -2…"},
		"-1 in a record": {row(`"ttl":-1`), Options{}, "failed: …--ttl-field ttl"},
	})
}
