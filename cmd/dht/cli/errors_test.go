package cli

import (
	"net/http"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

func TestErrorAdviceDependsOnCodeNotMessage(t *testing.T) {
	for want, err := range map[string]*client.Error{
		"Set DHT_TOKEN":                 {Status: http.StatusUnauthorized, Code: errcode.NoToken},
		"with the permission read:k":    {Status: http.StatusUnauthorized, Code: errcode.NoToken, Permission: "read:k"},
		"--max-value SIZE, up to 32MiB": {Status: http.StatusRequestEntityTooLarge, Code: errcode.ValueTooLarge},
		"values of a transaction":       {Status: http.StatusRequestEntityTooLarge, Code: errcode.TooLarge, Detail: "values of a transaction"},
		"<b> is up":                     {Status: http.StatusConflict, Code: errcode.Conflict, Detail: "<b> is up"},
	} {
		got := describeRequestError(err)
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want it to end with %q", err.Code, got, want)
		}
	}
}
