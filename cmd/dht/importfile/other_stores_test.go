package importfile

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestBase64ExportsAreRefusedWithMigrationAdvice(t *testing.T) {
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
			if strings.Contains(got, "=aGk=") || strings.Contains(got, "=dGlja2V0") || strings.HasPrefix(got, "note") || !strings.Contains(got, "base64") || !strings.Contains(got, "migration.md") {
				t.Errorf("%s with %+v: got %s", export, o, got)
			}
		}
	}
	expect(t, "not base64", read(`[{"key":"a","flags":0,"value":"hi!"}]`, Options{Key: "key", Value: "value"}), "a=hi!")
	expect(t, "base64 by chance", read(`[{"key":"a","flags":0,"value":"true"},{"key":"b","flags":0,"value":"false"}]`, Options{Key: "key", Value: "value"}), "a=true\nb=false")
	expect(t, "as told", read(`[{"key":"a","flags":0,"value":"aGk="}]`, Options{Key: "key", Value: "value", Verbatim: true}), "a=aGk=")
	expect(t, "marked as text", read(`[{"key":"a","value":"text","base64":false}]`, Options{Key: "key", Value: "value"}), "a=text")
}

func TestTTLThatLooksLikeUnixTimeIsRefused(t *testing.T) {
	const refused = "refused: line …Unix time…migration.md"
	soon := fmt.Sprint(time.Now().Unix() + 3600)
	byField := Options{Key: "id", Value: "v", TTL: "ttl"}
	check(t, map[string]example{
		"an object":        {`{"id":"k","v":"v","ttl":` + soon + `}`, byField, refused},
		"a table":          {"id,v,ttl\nj,v,\nk,v," + soon + "\n", byField, refused},
		"a record":         {`{"key":"k","value":"v","ttl":` + soon + `}`, Options{}, refused},
		"an export":        {`{"key":"k","value":"v","etag":"7","ttl":` + soon + `}`, Options{}, "k=v for …"},
		"a time long past": {`{"key":"k","value":"v","ttl":1080000000}`, Options{}, "note: line 1 …34 years…Unix time…\nk=v for 300000h0m0s"},
		"ten years":        {`{"key":"k","value":"v","ttl":315360000}`, Options{}, "k=v for 87600h0m0s"},
	})
}
