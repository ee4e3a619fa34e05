package admin

import (
	"strings"
	"testing"
)

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{
		"peer1": true, "ü": true, "a.b/c%d": true, strings.Repeat("n", 64): true,
		"": false, strings.Repeat("n", 65): false, "a:b": false, "a b": false, "a,b": false, "a\nb": false, "\x7f": false, "\xc3": false,
	} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("name %q: got %v, want it valid: %v", name, err, valid)
		}
	}
}
