package golden

import (
	"encoding/json"
	"fmt"
	"reflect"
	"time"
)

// Filled returns a T with every exported field set, recursively. Numbers differ from each other, a string is the
// name of its field, and slices and maps have one element. A test that sends it through a codec fails as soon as
// T gains a field that the codec drops.
func Filled[T any]() T { return *filled(reflect.TypeFor[T]()).(*T) }

// filled returns a pointer to a new value of type t with every exported field set, recursively.
func filled(t reflect.Type) any {
	v := reflect.New(t)
	new(filler).fill(v.Elem(), t.Name())
	return v.Interface()
}

type filler struct{ last int64 }

// next returns the next number for a value of type t. Bytes are mostly enums and bit sets, for which 2 is valid.
func (f *filler) next(t reflect.Type) int64 {
	if t.Size() == 1 {
		return 2
	}
	f.last++
	return f.last
}

func (f *filler) fill(v reflect.Value, name string) {
	switch t := v.Type(); {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(1_800_000_000+f.next(t), 0).UTC()))
	case t == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte("{}"))
	case t == reflect.TypeFor[[]byte]():
		v.SetBytes([]byte(name))
	case t.Kind() == reflect.String:
		v.SetString(name)
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(f.next(t))
	case v.CanUint():
		v.SetUint(uint64(f.next(t)))
	case v.CanFloat():
		v.SetFloat(float64(f.next(t)) + 0.5)
	case t.Kind() == reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		f.fill(v.Elem(), name)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		f.fill(v.Index(0), name)
	case t.Kind() == reflect.Array:
		for i := range v.Len() {
			f.fill(v.Index(i), name)
		}
	case t.Kind() == reflect.Map:
		key, elem := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
		f.fill(key, name)
		f.fill(elem, name)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(key, elem)
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			if field := t.Field(i); field.IsExported() || field.Anonymous {
				f.fill(v.Field(i), field.Name)
			}
		}
	default:
		panic(fmt.Sprintf("golden: cannot fill %s of type %s", name, t))
	}
}
