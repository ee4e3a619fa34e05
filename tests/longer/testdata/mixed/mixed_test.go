package mixed

import "testing"

func TestAsks(t *testing.T)      { testing.Short() }
func TestCalls(t *testing.T)     { rounds() }
func TestHasMethod(t *testing.T) { t.Run("", scenario{}.run) }
func TestHasTable(t *testing.T)  { scenarios[0](t) }
func TestIndirect(t *testing.T)  { anything.run(t) }
func TestLongOnly(t *testing.T)  {}

func TestHasANamesake(t *testing.T) {
	rounds := 3
	t.Log(rounds)
}
