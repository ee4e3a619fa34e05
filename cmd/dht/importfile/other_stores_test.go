package importfile

import (
	"strings"
	"testing"
)

func TestBase64ExportsGetMigrationAdvice(t *testing.T) {
	for _, export := range []string{
		`[{"key":"a","flags":0,"value":"aGk="}]`,
		`[{"key":"icon","value":"dGlja2V0","base64":true}]`,
		`{"key":"icon","value":"dGlja2V0","base64":true}`,
		`[{"key":"a","value":"text"},{"key":"icon","value":"dGlja2V0","base64":true}]`,
		`[{"LockIndex":0,"Key":"a","Flags":0,"Value":"aGk=","CreateIndex":5,"ModifyIndex":5}]`,
		`{"header":{"revision":2},"kvs":[{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"aGk="}],"count":1}`,
		`{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"aGk="}`,
	} {
		for _, o := range []Options{{}, {Key: "key"}, {Key: "key", Value: "value"}} {
			got := read(export, o)
			if !strings.Contains(got, "base64") || !strings.Contains(got, "migration.md") {
				t.Errorf("%s with %+v: got %s", export, o, got)
			}
		}
	}
	expect(t, "not base64", read(`[{"key":"a","flags":0,"value":"hi!"}]`, Options{Key: "key", Value: "value"}), "a=hi!")
	expect(t, "marked as text", read(`[{"key":"a","value":"text","base64":false}]`, Options{Key: "key", Value: "value"}), "a=text")
}

func TestTTLThatLooksLikeUnixTimeCausesWarning(t *testing.T) {
	const warned = "note: line …57 years…Unix time…migration.md…\nk=v for 500000h0m0s"
	byField := Options{Key: "id", Value: "v", TTL: "ttl"}
	check(t, map[string]example{
		"an object": {`{"id":"k","v":"v","ttl":1800000000}`, byField, warned},
		"a table":   {"id,v,ttl\nk,v,1800000000\n", byField, warned},
		"a record":  {`{"key":"k","value":"v","ttl":1800000000}`, Options{}, warned},
		"ten years": {`{"key":"k","value":"v","ttl":315360000}`, Options{}, "k=v for 87600h0m0s"},
	})
}
