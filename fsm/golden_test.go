package fsm

import (
	"reflect"
	"testing"

	"pipelinedht/tests/golden"
)

// TestGoldenFormats pins the Raft log's commands, the snapshot and the RPCs between nodes, with their envelope.
func TestGoldenFormats(t *testing.T) {
	formats := []golden.Format{
		sealedFormat[entry]("entry"),
		sealedFormat[State]("snapshot"),
		sealedFormat[request]("request"),
		sealedFormat[response]("response"),
	}
	for kind, commandType := range kinds {
		formats = append(formats, golden.Format{
			Name:   "command " + kind,
			Type:   commandType,
			Encode: func(v any) ([]byte, error) { return encodeCommand(golden.Filled[header](), v.(command)), nil },
			Decode: func(b []byte, v any) error {
				_, c, err := decodeCommand(b)
				if err == nil {
					reflect.ValueOf(v).Elem().Set(reflect.ValueOf(c).Elem())
				}
				return err
			},
		})
	}
	golden.Check(t, formats...)
}

func sealedFormat[T any](name string) golden.Format {
	encode := func(v any) ([]byte, error) { return seal(v), nil }
	return golden.Format{Name: name, Type: reflect.TypeFor[T](), Encode: encode, Decode: unseal}
}
