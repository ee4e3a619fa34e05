package cli

import (
	"net/http"
	"testing"

	"pipelinedht/httpapi/client"
)

func TestAdviceWhereAnyTokenWillDo(t *testing.T) {
	got := describeRequestError(&client.Error{Status: http.StatusUnauthorized, Detail: "send a token: this needs a token"})
	if want := "this cluster requires a token. Set DHT_TOKEN"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
