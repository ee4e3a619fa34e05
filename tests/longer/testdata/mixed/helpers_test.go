package mixed

import "testing"

func rounds() int {
	if testing.Short() {
		return 1
	}
	return 9
}

type scenario struct{}

func (scenario) run(*testing.T) { rounds() }

var scenarios = []func(*testing.T){scenario{}.run}

var anything interface{ run(*testing.T) }
