//go:build failpoints

package transport

// admitCopies is a planted bug: the later incarnation wins, although the earlier one responds.
var admitCopies bool

// SetAdmitCopies enables or disables that bug for the whole process. Tests call it before anything runs.
func SetAdmitCopies(enabled bool) { admitCopies = enabled }
