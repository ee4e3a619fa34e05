package cli

// Range holds the flags that set a listing's bounds and direction.
type Range struct {
	Start, After, Before string
	Reverse              bool
}

// AddTo adds --start, --after, --before and --reverse to a group.
func (r *Range) AddTo(g FlagGroup) {
	g.StringVar(&r.Start, "start", "", "`KEY` only KEY, which need not exist, and the keys that sort after it")
	g.StringVar(&r.After, "after", "", "`KEY` only keys that sort after KEY, which need not exist")
	g.StringVar(&r.Before, "before", "", "`KEY` only keys that sort before KEY")
	g.BoolVar(&r.Reverse, "reverse", false, "list keys in descending order")
}

func (r *Range) IsSet() bool { return *r != Range{} }

// decode returns the range with its bounds percent-decoded if --encoded was given.
func (r *Range) decode(encoded EncodedFlag) (Range, error) {
	start, err := encoded.Decode(r.Start)
	if err != nil {
		return Range{}, err
	}
	after, err := encoded.Decode(r.After)
	if err != nil {
		return Range{}, err
	}
	before, err := encoded.Decode(r.Before)
	return Range{Start: start, After: after, Before: before, Reverse: r.Reverse}, err
}
