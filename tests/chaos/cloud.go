package chaos

import "pipelinedht/tests/faultinject"

// Cloud is the former name of faultinject.Cloud, which tests/bench still uses.
type Cloud = faultinject.Cloud

// NewCloud is the former name of faultinject.NewCloud.
var NewCloud = faultinject.NewCloud
