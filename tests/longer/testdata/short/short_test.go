package short

import "testing"

func TestHasOneForm(t *testing.T) {}
