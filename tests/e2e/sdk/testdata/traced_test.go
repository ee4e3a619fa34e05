// This file is compiled together with the examples of docs/clients/go.md that are in the package shop.
package shop

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"testing"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"pipelinedht/httpapi/client"
)

func TestEachCallHasOneSpanUnderItsParent(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)))
	ctx, parent := otel.Tracer("shop").Start(t.Context(), "request")
	fmt.Printf("trace_id=%s\n", parent.SpanContext().TraceID())

	c := client.New(os.Getenv("SHOP_NODE"))
	defer c.Close()
	c.Hook = traceCall

	var callers sync.WaitGroup
	for range 10 { // concurrent calls are multiplexed
		callers.Go(func() {
			for range 20 {
				if _, err := c.Put(ctx, "traced", []byte("text"), client.PutOptions{}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	callers.Wait()

	if _, err := c.Delete(ctx, "traced", client.Condition{IfAbsent: true}); !errors.Is(err, client.ErrCondition) {
		t.Errorf("got %v, want a failed condition", err)
	}
	if _, _, err := c.Add(ctx, "traced", 1, client.AddOptions{}); err == nil {
		t.Error("an add to a text has succeeded")
	}

	got := make(map[string]int)
	for _, span := range recorder.Ended() {
		got[fmt.Sprintf("%s %v %q", span.Name(), span.Status().Code, span.Status().Description)]++
		if !span.Parent().Equal(parent.SpanContext()) {
			t.Errorf("the span %s has the parent %v, want %v", span.Name(), span.Parent().SpanID(), parent.SpanContext().SpanID())
		}
	}
	if want := map[string]int{`put Unset ""`: 200, `delete Unset ""`: 1, `add Error "not_a_number"`: 1}; !maps.Equal(got, want) {
		t.Errorf("got the spans %v, want %v", got, want)
	}
}
